package restart_test

import (
	"os"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestStatusAndPlanShowTheChangedFileOfAPlaintextNode(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Plain: true})
	c.StartAll(t)
	n := c.Nodes[0]
	editConfig(t, c, n, "16MiB", "17MiB")
	c.Admin(t, 0, "status", "differs from its running configuration in disk.ballast:")
	editConfig(t, c, n, "[disk]", "[dsik]")
	c.Admin(t, 10, "status", "cannot restart", "dsik")
	editConfig(t, c, n, c.Data(n.ID), c.Data("typo"))
	c.Admin(t, 10, "status", "cannot restart", "node.data is")
	c.Admin(t, 7, "roll --dry-run --allow-unavailable", "node.data is")
	editConfig(t, c, n)
	if err := os.Rename(c.Data(n.ID), c.Data("moved")); err != nil {
		t.Fatal(err)
	}
	c.Admin(t, 10, "status", "cannot restart", "has been moved or deleted")
}
