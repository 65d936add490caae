package commands_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestNodeRemoveConfirmsOnATerminal(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 3, Direct: true})
	c.StartAll(t)
	remove := func(args ...string) *terminal {
		cmd := c.Command(t, c.AsAdmin(append([]string{"node", "remove", "--no-wait"}, args...)...)...)
		return openTerminal(t, []string{"TIDAL_CONFIG=" + filepath.Join(c.Dir, "none.toml")}, cmd.Args...)
	}
	for _, try := range []struct {
		answer string
		code   int
	}{{"y\n", 7}, {"n3\n", 0}} {
		x := remove("n3")
		x.sees(0, "Type n3 to go on")
		x.keys(try.answer)
		x.ends(try.code)
	}
	remove("n3", "--yes").ends(0)
}
