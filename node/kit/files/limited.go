package files

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// chunk is the size of one read of a pipe or device.
const chunk = 64 << 10

// ReadLimited returns the content of a file, pipe or device of at most limit bytes. It refuses a larger regular file
// without reading it. Errors are *fs.PathError.
func ReadLimited(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	// A buffer that doubles would need twice the limit before the refusal.
	var parts [][]byte
	for total, next := int64(0), max(info.Size()+1, chunk); total <= limit && info.Size() <= limit; next = chunk {
		part := make([]byte, next)
		n, err := io.ReadFull(f, part)
		parts = append(parts, part[:n])
		total = total + int64(n)
		end := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		switch {
		case err != nil && !end:
			return nil, err
		case end && total <= limit && len(parts) == 1:
			return parts[0], nil
		case end && total <= limit:
			return bytes.Join(parts, nil), nil
		}
	}
	return nil, &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf("the file is too large: the limit is %s", size(limit))}
}

func size(n int64) string {
	if n%(1<<20) == 0 {
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d bytes", n)
}

// Exists reports whether there is a file or a folder at the path, which may be given in parts.
func Exists(path ...string) bool {
	_, err := os.Stat(filepath.Join(path...))
	return err == nil
}
