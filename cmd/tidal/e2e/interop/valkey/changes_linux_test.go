package valkey_test

import (
	"encoding/json"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/roll/plans"
)

func TestRollOfValkeyLoadsOnlyNamedChanges(t *testing.T) {
	c := site.StartValkey(t)
	c.DescribeUnits(t)

	c.CheckChanges(t, "valkey",
		site.Edit{File: c.ValkeyFile, Line: "maxmemory 2gb", Name: "maxmemory"},
		site.Edit{File: c.ValkeyFile, Line: `rename-command EVAL ""`, Name: "rename-command"},
		site.Edit{File: c.UnitFile, Line: "LimitNOFILE=100", Name: "LimitNOFILE"},
	)

	c.ReaderOfPage(t, "--cluster etcd", "--cluster valkey", "quota-backend-bytes", "maxmemory").FollowPage("systems/start.md", "Change a setting")
	c.ExpectNothingPending(t)
}

func TestConfigRewriteOfValkeyIsNoPendingChange(t *testing.T) {
	c := site.StartValkey(t)
	port := strings.TrimPrefix(c.Flags[1], "port=")
	c.DescribeUnits(t)
	c.PrintFile(t, rig.Binary(t), "valkey")
	c.AwaitPlan(t)

	ca, cert, key := c.Files(c.All[0])
	for _, command := range []string{"config set maxmemory 3gb notify-keyspace-events KEA", "acl setuser shop on >secret ~* +@read", "config rewrite"} {
		login := []string{"-e", "--tls", "--cacert", ca, "--cert", cert, "--key", key, "-h", c.All[0].Host, "-p", port, "-a", site.ValkeyPassword}
		if err := rig.Run(rig.Foreign(t, "valkey-cli"), append(login, strings.Fields(command)...)...); err != nil {
			t.Fatal(err)
		}
	}

	_, out, talk := c.Tidal(t, "roll", "--dry-run", "-o", "json")
	var plan plans.Plan
	if err := json.Unmarshal(out, &plan); err != nil || len(plan.Pending) > 0 {
		t.Fatalf("%v: %+v\n%s", err, plan.Pending, talk)
	}
}
