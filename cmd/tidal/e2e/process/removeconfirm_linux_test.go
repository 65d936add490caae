package process_test

import (
	"path/filepath"
	"testing"
)

func TestNodeRemoveConfirmsOnATerminal(t *testing.T) {
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 3, direct: true})
	c.startAll(t)
	remove := func(args ...string) *terminal {
		cmd := c.command(t, c.asAdmin(append([]string{"node", "remove", "--no-wait"}, args...)...)...)
		return openTerminal(t, []string{"TIDAL_CONFIG=" + filepath.Join(c.dir, "none.toml")}, cmd.Args...)
	}
	for _, try := range []struct {
		answer string
		code   int
	}{{"y\n", 7}, {"n3\n", 0}} {
		x := remove("n3")
		x.sees(0, scalePatience, "Type n3 to go on")
		x.keys(try.answer)
		x.ends(try.code)
	}
	remove("n3", "--yes").ends(0)
}
