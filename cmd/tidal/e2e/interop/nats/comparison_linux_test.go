package nats_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestUpgradeOfNATSPausesForNoSetting(t *testing.T) {
	c := site.StartNATSProgram(t, oldestNATS(t).program)
	c.DescribeWithLogin(t, "nats")

	c.CheckBusyUpgradeCompares(t, rig.Foreign(t, "nats-server"), "file systems of its folders")
}

func TestRollOfNATSPausesIfAnApplicationLosesARight(t *testing.T) {
	c := site.StartNATS(t)

	// startNextWithRight leaves the present files alone, so that no plan sees the change.
	startNextWithRight := func(file, subject string) {
		users := `authorization { users: [{user: own, password: secret}, ` +
			`{user: shop, password: other, permissions: {publish: ["$SYS.REQ.USER.INFO", "` + subject + `"]}}] }` + "\nno_auth_user: own\n"
		for _, s := range c.All {
			path := filepath.Join(c.Dir, s.ID+file)
			foreign.WriteFile(t, path, foreign.ReadFile(t, filepath.Join(c.Dir, s.ID+".conf"))+users, 0o600)
			s.Argv = []string{s.Argv[0], "-c", path}
		}
	}
	startNextWithRight(".wide.conf", "orders.>")
	c.Loop(t, c.All)

	c.Secrets = append(c.Secrets, "TIDAL_CLIENT_PASSWORD_SHOP=other")
	c.DescribeWithLogin(t, "nats", "--set", "client_user=shop")
	c.CheckBusyRollCompares(t, "settings")

	startNextWithRight(".narrow.conf", "orders.new")
	c.CheckRollPausesAtFirstNode(t, "the right of shop to publish to orders.>", "config_digest")
}
