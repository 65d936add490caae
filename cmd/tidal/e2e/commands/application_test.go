package commands_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

func awaitWaiters(t *testing.T, cl *client.Client, name string, n int) {
	t.Helper()
	rig.Eventually(t, rig.Patience, func() error {
		list, err := cl.Locks(t.Context(), "app")
		if !slices.ContainsFunc(list.Locks, func(l api.Lock) bool { return l.Name == name && l.Waiters == n }) {
			return fmt.Errorf("want %d waiters for %s: %+v, %w", n, name, list, err)
		}
		return nil
	})
}

func TestApplicationPageShowsTheCodeOfTheExamples(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../../../../" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	sources := map[string]string{"go": read("examples/application/recipes.go"), "python": read("examples/application/app.py")}
	blocks := regexp.MustCompile("(?s)```(go|python)\n(.*?)```").FindAllStringSubmatch(read("docs/develop/application.md"), -1)
	for _, block := range blocks {
		if !strings.Contains(sources[block[1]], block[2]) {
			t.Errorf("the example differs from the page's\n%s", block[2])
		}
	}
	if len(blocks) != 6 {
		t.Errorf("the page has %d blocks of code, want three recipes in two languages", len(blocks))
	}
}

func TestCommandsWatchAndChangeAHistoryTable(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	c.Admin(t, 0, "tables create app --no-history")
	c.Admin(t, 1, "rows watch app", "tidal tables history app 1h")
	c.Admin(t, 0, "tables history app 1h")
	watch := rig.StartBackground(t, c.Command(t, c.AsAdmin("rows", "watch", "app", "--prefix", "p/", "--previous", "--limit", "4")...))
	watch.Prints(t, "watching table app at version 2-1\n")
	lease := regexp.MustCompile(`[0-9a-f]{16}`).FindString(c.Admin(t, 0, "leases grant app --ttl 1h"))
	c.Admin(t, 0, "rows put app p/a \x1b[2J --lease "+lease)
	c.Admin(t, 0, "leases show app "+lease, "1h0m0s", "p/a")
	c.Admin(t, 0, "leases renew app "+lease, lease)
	file := filepath.Join(c.Dir, "txn.json")
	const txn = "\ufeff" + `{"if":[{"key":"p/b","exists":false}],` + "\r\n" + `"then":[{"key":"p/b","value":"1"},{"key":"p/c","value":"2"}]}`
	if err := os.WriteFile(file, []byte(txn), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Admin(t, 0, "rows txn app "+file, `"succeeded": true`)
	c.Admin(t, 7, "rows txn app "+file, `"succeeded": false`)
	c.Admin(t, 0, "leases remove app "+lease)
	c.Admin(t, 2, "rows remove app --prefix=", "every row")
	c.Admin(t, 0, "rows remove app --prefix p/", "deleted 2 rows")
	c.Admin(t, 0, "rows list app --at 2-3 --keys-only", "KEY\np/a\np/b\np/c\n")
	c.Admin(t, 0, "rows list app --at 2-4 --count", "2\n")
	c.Admin(t, 0, "rows put app \xff v -o json", `"key_base64": "/w=="`)
	watch.Exits(t, 0)
	watch.Prints(t, `2-2  put     p/a  "\x1b[2J"
2-3  put     p/b  1
2-3  put     p/c  2
2-4  delete  p/a  (was "\x1b[2J")
2-5  delete  p/b  (was 1)
`)
}

func TestLockCommandStopsItsCommandWhenTheLockIsLost(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	cl := c.AppClient(t)
	plain := rig.StartBackground(t, c.LockCommand(t, "l", `echo "token $TIDAL_LOCK_TOKEN"; exit 42`))
	plain.Exits(t, 42)
	if plain.Output() != "token 2\n" {
		t.Errorf("it printed %q", plain.Output())
	}

	// A signal goes to the command, which keeps the lock until it ends.
	const waits = "echo holds; sleep 120 & wait"
	signalled := rig.StartBackground(t, c.LockCommand(t, "l", "trap 'exit 3' TERM; "+waits))
	signalled.Prints(t, "holds")
	c.Admin(t, 9, "lock app l --max-wait 1s -- true", "still held after 1s")
	revoked := rig.StartBackground(t, c.LockCommand(t, "l --holder second", "trap 'echo stops; exit' TERM; "+waits))
	awaitWaiters(t, cl, "l", 1)
	_ = signalled.Cmd.Process.Signal(syscall.SIGTERM)
	signalled.Exits(t, 3)
	revoked.Prints(t, "holds")
	c.Admin(t, 0, "leases remove app "+strings.Fields(c.Admin(t, 0, "leases locks app", "second"))[7])
	revoked.Exits(t, 11)
	revoked.Prints(t, "stops\ntidal: lock l of table app is lost")

	c.Admin(t, 0, "rows put app jobs/schedule daily")
	c.Admin(t, 9, "lock app jobs --no-wait -- true", `held by the row "jobs/schedule"`)
	blocked := rig.StartBackground(t, c.LockCommand(t, "jobs", "true"))
	blocked.Prints(t, "the row jobs/schedule blocks lock jobs")
	c.Admin(t, 0, "leases locks app", "blocked by the row jobs/schedule")
	c.Admin(t, 0, "rows remove app jobs/schedule")
	blocked.Exits(t, 0)

	// The command and its child ignore SIGTERM, and hold a pipe open for as long as they live.
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cmd := c.LockCommand(t, "l --ttl 5s", "trap '' TERM; "+waits)
	cmd.Stdin = w
	cmd.Args[len(cmd.Args)-1] = "exec 3>&0; " + cmd.Args[len(cmd.Args)-1]
	cutOff := rig.StartBackground(t, cmd)
	_ = w.Close()
	cutOff.Prints(t, "holds")
	c.Nodes[0].Kill()
	_ = r.SetReadDeadline(time.Now().Add(rig.Patience))
	if _, err = r.Read(make([]byte, 1)); os.IsTimeout(err) {
		t.Error("the command's child outlives the lock")
	}
	cutOff.Exits(t, 11)
	cutOff.Prints(t, "not renewed in time")
}
