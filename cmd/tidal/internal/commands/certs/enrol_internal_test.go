package certs

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/client"
	"tidal/pki/certrules"
)

func TestFailedCommandIsRepeatedByTheNextRunUntilItSucceeds(t *testing.T) {
	t.Chdir(t.TempDir())
	folder, a := client.Folder{Dir: t.TempDir()}, &app{console.App{Stderr: io.Discard}}
	const failsOnce = "echo >>runs; [ $(wc -l <runs) -gt 1 ]"
	first := newFolderWatch(a, folder, failsOnce)
	if err := os.WriteFile(filepath.Join(folder.Dir, certrules.CertFile), []byte("renewed"), 0o600); err != nil {
		t.Fatal(err)
	}
	if first.notify(t.Context()) == nil {
		t.Fatal("the failure is not reported")
	}
	for range 2 {
		if err := newFolderWatch(a, folder, failsOnce).notify(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if runs, _ := os.ReadFile("runs"); len(runs) != 2 {
		t.Errorf("the command has run %d times, want 2", len(runs))
	}
}
