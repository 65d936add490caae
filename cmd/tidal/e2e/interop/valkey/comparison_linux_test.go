package valkey_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/site"
)

func TestRollOfValkeyComparesSettingsCommandsAndLoginsAlsoInAnUpgrade(t *testing.T) {
	c := site.StartValkeyProgram(t, oldestValkey(t))
	c.Secrets = append(c.Secrets, "TIDAL_CLIENT_PASSWORD="+site.ValkeyPassword)
	c.DescribeWithLogin(t, "valkey", "--set", "client_user=default")

	c.CheckBusyUpgradeCompares(t, newestValkey(t), "settings, commands", "file systems of its folders")

	c.AddAtNextStart("--hz", "20", "--rename-command", "EVAL", "hidden")
	c.CheckRollPausesAtFirstNode(t, "hz", "commands.eval (removed)")

	// A resume accepts what the pause has named, on all nodes.
	code, out, talk := c.Tidal(t, "roll", "resume", "--accept-loss")
	if code != 0 {
		t.Fatalf("the resume exits with %d:\n%s%s", code, out, talk)
	}
}
