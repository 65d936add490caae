package node_test

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidal/node"
	"tidal/node/config"
	"tidal/pki"
)

// waiting captures the status messages for the node's supervisor.
func (c *testCluster) waiting() <-chan string {
	told := make(chan string, 16)
	c.options = func(o *node.Options) { o.Status = func(text string) { told <- text } }
	return told
}

// waits starts a node, and returns once it reports the reason for its delay.
func (c *testCluster) waits(id string, told <-chan string, change func(*config.Config)) string {
	c.t.Helper()
	c.startWith(id, change)
	select {
	case text := <-told:
		return text
	case err := <-c.ctl[id].done:
		delete(c.ctl, id)
		c.t.Fatalf("node %s ended with %v", id, err)
	case <-time.After(20 * time.Second):
		c.t.Fatalf("node %s says nothing", id)
	}
	return ""
}

// A node whose port is in use starts once the port is free, and can be stopped before.
func TestStartWaitsForPortInUse(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a")
	told := c.waiting()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", c.ports["a"])
	if err != nil {
		t.Fatal(err)
	}
	c.waits("a", told, func(*config.Config) {})
	c.leave("a")
	c.waits("a", told, func(*config.Config) {})
	if err = l.Close(); err != nil {
		t.Fatal(err)
	}
	c.ready("a")
	if len(told) > 0 {
		t.Errorf("the cause of the wait is logged more than once: %s", <-told)
	}
}

// This test starts a node whose certificate cannot be used yet: it starts
// once the files are right.
func TestStartWaitsForUsableCertificates(t *testing.T) {
	t.Parallel()
	hour := time.Hour
	rewrite := func(c *testCluster, life time.Duration, now time.Time) {
		t.Helper()
		if _, err := pki.Renew(t.Context(), c.certs, pki.Renewal{What: []string{"node/a"}, Life: life}, now); err != nil {
			t.Fatal(err)
		}
	}
	for name, spoil := range map[string]func(c *testCluster, f pki.Files){
		"expired":       func(c *testCluster, _ pki.Files) { rewrite(c, hour, time.Now().Add(-3*hour)) },
		"clock behind":  func(c *testCluster, _ pki.Files) { rewrite(c, hour, time.Now().Add(3*hour)) },
		"missing":       func(_ *testCluster, f pki.Files) { move(t, f.Key, f.Key+".later") },
		"half a file":   func(_ *testCluster, f pki.Files) { halve(t, f.Cert) },
		"another's key": func(c *testCluster, f pki.Files) { put(t, f.Key, read(t, pki.NodeFiles(c.certs, "b").Key)) },
		"another's name": func(c *testCluster, f pki.Files) {
			b := pki.NodeFiles(c.certs, "b")
			put(t, f.Key, read(t, b.Key))
			put(t, f.Cert, read(t, b.Cert))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTestCluster(t, "a")
			c.secureBy(pki.Plan{Cluster: "test", Nodes: []pki.Node{{ID: "b"}}})
			told := c.waiting()
			f := pki.NodeFiles(c.certs, "a")
			cert, key := read(t, f.Cert), read(t, f.Key)
			spoil(c, f)
			t.Log(c.waits("a", told, func(*config.Config) {}))
			put(t, f.Cert, cert)
			put(t, f.Key, key)
			c.ready("a")
		})
	}
}

// This test starts a node whose data directory cannot be made yet.
func TestStartWaitsForDataDirectory(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a")
	told := c.waiting()
	volume := filepath.Join(c.dir, "volume")
	data := filepath.Join(c.dir, "a")
	if err := os.Symlink(volume, data); err != nil {
		t.Fatal(err)
	}
	t.Log(c.waits("a", told, func(*config.Config) {}))
	if err := os.Mkdir(volume, 0o700); err != nil {
		t.Fatal(err)
	}
	c.ready("a")
}

// This test mounts a volume over the directory in which a node runs: it ends, and
// writes nothing there.
func TestNodeEndsWhenVolumeHidesItsData(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a")
	c.start("a")
	c.ready("a")
	data := filepath.Join(c.dir, "a")
	move(t, data, data+".below")
	if err := os.Mkdir(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := c.ends("a"); err != node.ErrMoved { //nolint:errorlint // nothing else is to be done
		t.Errorf("the node ended with %v", err)
	}
	if names, err := os.ReadDir(data); err != nil || len(names) > 0 {
		t.Errorf("it left %v there, %v", names, err)
	}
}

func move(t *testing.T, from, to string) {
	t.Helper()
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func put(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func halve(t *testing.T, path string) {
	t.Helper()
	b := read(t, path)
	put(t, path, b[:len(b)/2])
}
