package valkey_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/pausedroll"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestCanaryOfValkeyFindsLostCounts(t *testing.T) {
	c := site.StartValkey(t)
	port := strings.TrimPrefix(c.Flags[1], "port=")
	c.PrintFile(t, rig.Binary(t), "valkey")

	// valkey-cli has made the first three nodes the primaries.
	ca, cert, key := c.Files(c.All[0])
	c.CheckLossFailsRoll(t, []string{
		rig.Foreign(t, "valkey-cli"), "-e", "--tls", "--cacert", ca, "--cert", cert, "--key", key, "-h", c.All[0].Host, "-p", port, "flushall",
	})
}

func TestHealthyValkeyEarnsNoWarningIdleOrBusy(t *testing.T) {
	site.CheckNoWarning(t, "valkey", site.StartValkey(t))
}

func TestReleasedRollsOfValkeyResumeOnRealServers(t *testing.T) {
	pausedroll.CheckResumeOnRealServers(t, "valkey", site.StartValkey)
}

func TestProfileRollsValkey(t *testing.T) { site.CheckProfile(t, "valkey", site.StartValkey(t)) }

func TestValkeyOutsideClusterModeIsRefusedInOneSentence(t *testing.T) {
	bin := rig.Foreign(t, "valkey-server")
	c := site.NewMachines(t, "valkey-server", 2)
	port := foreign.ReservePorts(t, 1)[0]
	for _, s := range c.All {
		node := serverconfig.Valkey{Host: s.Host, Port: port, TLS: c.TLSFiles(s)}
		c.Launch(t, s, append([]string{bin}, node.Args()...)...)
	}
	system := &site.Cluster{Machines: c, Flags: []string{"--set", "port=" + port}}
	system.PrintFile(t, rig.Binary(t), "valkey")

	const want = "tidal: only Valkey Cluster is supported, and not Valkey with Sentinel or plain replication\n"
	rig.Eventually(t, time.Minute, func() error {
		if code, out, talk := system.Tidal(t, "status"); code != 3 || len(out) > 0 || string(talk) != want {
			return fmt.Errorf("exit %d\n%s%s", code, out, talk)
		}
		return nil
	})
}

func TestViewAgreesWithValkeyCLI(t *testing.T) {
	site.CheckView(t, "valkey", site.StartValkey(t), site.FreezeProcess)
}
