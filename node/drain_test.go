package node_test

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"tidal/node/config"
)

// Even an idle node accepts connections until the drain delay has passed.
func TestIdleNodeAcceptsConnectionsDuringDrainDelay(t *testing.T) {
	const delay = 2 * time.Second
	c := newTestCluster(t, "a")
	c.startWith("a", func(cfg *config.Config) { cfg.Node.DrainDelay = delay.String() })
	c.ready("a")
	r := c.ctl["a"]
	begun := time.Now()
	r.stop()
	c.await("the port closes", func() (bool, string) {
		conn, err := (&net.Dialer{}).DialContext(t.Context(), "tcp", c.ports["a"])
		if err == nil {
			err = conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED), ""
	})
	if took := time.Since(begun); took < delay {
		t.Errorf("the port was closed %v after the order to stop", took)
	}
	if err := <-r.done; err != nil {
		t.Error(err)
	}
	delete(c.ctl, "a")
}
