package files_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"tidal/node/kit/files"
)

func TestFilesAndPipesAreReadUpToTheLimit(t *testing.T) {
	const limit = 200_000
	for _, n := range []int{0, 1, 64 << 10, limit, limit + 1} {
		text := bytes.Repeat([]byte("0123456"), n)[:n]
		file := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			w.Write(text)
			w.Close()
		}()
		for _, path := range []string{file, "/dev/fd/" + strconv.Itoa(int(r.Fd()))} {
			got, err := files.ReadLimited(path, limit)
			if (n <= limit && (err != nil || !bytes.Equal(got, text))) || (n > limit && err == nil) {
				t.Errorf("%s of %d bytes: %d bytes, %v", path, n, len(got), err)
			}
		}
		r.Close()
	}
}

func TestEndlessDeviceIsRefused(t *testing.T) {
	if _, err := files.ReadLimited("/dev/zero", 1<<20); err == nil || !strings.Contains(err.Error(), "/dev/zero: the file is too large: the limit is 1 MiB") {
		t.Error(err)
	}
}
