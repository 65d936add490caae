package proxy

import (
	"net"
	"os"
	"path/filepath"
	"testing"
)

func TestSocketReplacesOnlyADeadOneAndExcludesOtherUsers(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	at, err := parseAddress("unix://" + path)
	if err != nil {
		t.Fatal(err)
	}
	first, err := at.listen(t.Context(), privateSocketMode)
	if err != nil {
		t.Fatal(err)
	}
	if info, failed := os.Stat(path); failed != nil || info.Mode().Perm() != privateSocketMode {
		t.Errorf("the socket is %v, %v", info, failed)
	}
	if _, err = at.listen(t.Context(), privateSocketMode); err == nil {
		t.Error("a second proxy has taken the socket of the first")
	}
	first.(*net.UnixListener).SetUnlinkOnClose(false) // as after a kill
	if err = first.Close(); err != nil {
		t.Fatal(err)
	}
	second, err := at.listen(t.Context(), privateSocketMode)
	if err != nil || second.Close() != nil {
		t.Fatalf("after a kill: %v", err)
	}
	if err = os.WriteFile(path, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err = at.listen(t.Context(), privateSocketMode); err == nil {
		t.Error("the socket has replaced a file")
	}
}
