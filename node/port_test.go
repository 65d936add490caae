package node_test

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// slowLogDisk blocks the opening of write-ahead logs until release is closed.
type slowLogDisk struct {
	vfs.FS
	release chan struct{}
}

func (d slowLogDisk) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if strings.HasSuffix(name, ".log") {
		<-d.release
	}
	return d.FS.Open(name, o...)
}

func TestProbesAreAnsweredWhileStorageOpens(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a")
	c.start("a")
	c.ready("a")
	c.kill("a")
	disk := slowLogDisk{vfs.Default, make(chan struct{})}
	release := sync.OnceFunc(func() { close(disk.release) })
	defer release()
	c.disk = disk
	c.start("a")
	c.await("progress at /health/startup", func() (bool, string) {
		code, body, _ := c.do(http.MethodGet, "a", "/health/startup", nil)
		return code == http.StatusServiceUnavailable && strings.Contains(string(body), "opening its database, at byte"), string(body)
	})
	for path, want := range map[string]int{"/health/live": 200, "/livez": 200, "/health": 503, "/readyz": 503} {
		if code, body, _ := c.do(http.MethodGet, "a", path, nil); code != want {
			t.Errorf("%s: %d %s, want %d", path, code, body, want)
		}
	}
	release()
	c.ready("a")
}
