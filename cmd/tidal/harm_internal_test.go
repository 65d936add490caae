//go:build unix

package main

import (
	"context"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// change is a command line that runs while node c is down, and while the client shop writes.
type change struct {
	line         string // LAST stands for the last word of the previous line's output
	code         int
	says         string // a regular expression
	hurts        bool   // writes of shop fail, so says must be a warning
	proof, shows string // a command line, and a regular expression for the effect in its output
	undo         string // ends the harm
	// endsQuorum is set if the change takes the quorum away as it is applied, so that its answer may be lost.
	endsQuorum bool
}

// walk is a sequence of changes to one cluster.
type walk struct {
	prepare func(*site) // while all nodes are up
	changes []change
}

const (
	refusesShop = "warning: this refuses requests of .*client shop on table orders"
	needsB      = "warning: a quorum needs node b: the metadata would keep 1 of its 3 voters"
)

func walks() map[string]walk {
	automatic := func(s *site) { s.do("certs auto on --issuer a --issuer c") }
	return map[string]walk{
		"nodes":     {func(*site) {}, nodeChanges()},
		"tables":    {prepareRows, slices.Concat(rowChanges(), tableChanges())},
		"access":    {prepareAccess, accessChanges()},
		"files":     {func(*site) {}, fileCertChanges()},
		"automatic": {automatic, automaticCertChanges()},
		"rolls":     {(*site).startRoll, rollChanges()},
		"stolen": {automatic, []change{
			{line: "certs issuer remove b --compromised", code: 7, says: needsB},
			{line: "certs revoke node/b --force --yes", says: needsB, hurts: true, endsQuorum: true},
		}},
	}
}

func nodeChanges() []change {
	return []change{
		{line: "node drain b --safe --timeout 5s", code: 6, says: "not ready: c", proof: "node list", shows: `b +serving`},
		{line: "node drain c --safe --timeout 5s", code: 6, says: "node c is down"},
		{line: "node drain b", code: 7, says: "a quorum needs node b", proof: "node list", shows: `b +serving`},
		{line: "node drain b --wait --allow-unavailable", says: needsB, proof: "node list", shows: `b +draining +serving +0`},
		{line: "node undrain b", proof: "node list", shows: `b +serving`},
		{line: "node restart b", code: 7, says: needsB},
		{line: "node remove b --yes", code: 7, says: "nodes would remain"},
		{line: "node replace b --yes", code: 7, says: "node b"},
		{line: "cluster init --members a,b", code: 7, says: "cluster"},
		{line: "cluster recover --data DIR/a/data --yes", code: 9, says: "stop the node first"},
		{line: "cluster finalize --yes", says: "nothing to do", proof: "cluster level", shows: "feature level"},
		{line: "cluster balance off", proof: "cluster balance -o json", shows: `"enabled": false`},
		{line: "cluster prefer --zone zone-c", code: 6, says: "did not confirm it: c"},
		{line: "node replace c --yes", proof: "status -o json", shows: `"disk": "0*"`},
	}
}

func prepareRows(s *site) {
	s.do("tables create notes --history 1h")
	s.do("rows put orders large " + strings.Repeat("x", 100<<10))
	s.do("rows put notes old value")
	s.do("backup create DIR/full.gz")
	s.check(os.WriteFile(filepath.Join(s.dir, "rows"), []byte(`{"key":"loaded","value":"v"}`), 0o600))
	s.check(os.WriteFile(filepath.Join(s.dir, "txn"), []byte(`{"then":[{"key":"txn","value":"v"}]}`), 0o600))
}

func rowChanges() []change {
	const list = "rows list notes"
	return []change{
		{line: "rows put notes new v", proof: list, shows: "new"},
		{line: "rows load notes DIR/rows", proof: list, shows: "loaded"},
		{line: "rows txn notes DIR/txn", proof: list, shows: "txn"},
		{line: "rows remove notes old", proof: "rows get notes old", shows: "no row"},
		{line: "rows revert notes old --to 5s --yes", proof: list, shows: "old"},
		{line: "leases grant notes --ttl 1h", proof: "leases list notes", shows: "1h0m0s"},
		{line: "leases renew notes LAST", proof: "leases list notes", shows: "59m5[89]s"},
		{line: "leases grant orders --ttl 1h", proof: "leases list orders", shows: "1h0m0s"},
		{line: "leases remove orders LAST", proof: "leases list orders -o json", shows: `"count": 0`},
		{line: "backup restore DIR/full.gz --table orders", code: 7, says: "orders"},
		{line: "backup restore DIR/full.gz --table notes --as copy", proof: "rows list copy", shows: "old"},
		{line: "bench --clients 1 --rate 5 --duration 1s", proof: "tables list", shows: `^TABLE.*\ncopy.*\nnotes.*\norders.*\n$`},
	}
}

func tableChanges() []change {
	const show = "tables show orders -o json"
	return []change{
		{line: "tables create new", proof: "rows list new -o json", shows: `"rows"`},
		{line: "tables handover orders --to c", code: 7, says: "node c"},
		{line: "tables handover orders --to b", proof: show, shows: `"owner": "b"`},
		{line: "tables prefer orders --zone zone-c", says: "warning: .*outside their preferred zones", proof: show, shows: "zone-c"},
		{line: "tables history orders 2h", says: "^cluster x\nTABLE", proof: show, shows: `"history": "2h`},
		{line: "tables history orders 30m", code: 7, says: "table orders shrinks from 2h to 30m"},
		{line: "tables history orders 30m --yes", proof: show, shows: `"history": "30m`},
		{line: "tables history orders manual", says: "^cluster x\nTABLE", proof: show, shows: `"history": "manual`},
		{line: "tables history orders 1h --keep 2h", code: 7, says: "table orders shrinks from manual to 1h"},
		{line: "tables history orders 1h --keep 2h --yes", proof: show, shows: `"keep_seconds": 7200`},
		{line: "tables history orders --keep default", code: 7, says: "table orders no longer keeps"},
		{line: "tables history orders --keep default --yes", proof: "tables limit orders", shows: "keep +1h"},
		{line: "tables history --default --keep 2h", code: 6, says: "did not confirm it: c"},
		{line: "tables history --default --keep 0", code: 7, says: "table notes no longer keeps"},
		{line: "tables history --default --keep 0 --yes", code: 6, says: "did not confirm it: c"},
		{line: "tables history --default --keep default", code: 6, says: "did not confirm it: c"},
		{line: "tables compact orders", code: 7, says: "discards the history"},
		{line: "tables limit orders --size 64KiB", says: `warning: table orders has \d+ bytes`, hurts: true, undo: "tables limit orders --size none"},
		{line: "tables limit notes --txn-ops 500", proof: "tables limit notes", shows: "500"},
		{line: "tables limit notes --txn-ops default", says: "warning: .*large transactions", proof: "tables limit notes", shows: "128"},
		{line: "tables replicas orders 2 --yes", says: "warning: with 2 replicas", proof: "tables show orders", shows: `LAG\n.*\n.*\n$`},
		{line: "tables move orders --from b --to c", code: 7, says: "no live lease"},
		{line: "tables read-only orders on", says: refusesShop, hurts: true, undo: "tables read-only orders off"},
		{line: "tables limit --default --writes 1", code: 6, says: `warning: table orders has \d writes a second`},
		{line: "tables remove orders --yes", says: refusesShop, hurts: true},
	}
}

func prepareAccess(s *site) {
	_, err := s.connect("audit").Tables(s.Context())
	s.check(err)
	s.do("tables create other")
	s.do("access grant shop=writer --table other")
	s.do("backup create DIR/grants.gz --exclude orders")
	s.do("access reset shop --yes")

	// The restore would prefer the authority's record of that reset, and so would hurt nobody.
	records, err := filepath.Glob(filepath.Join(s.dir, "certs", "grants-*"))
	s.check(err)
	s.check(os.RemoveAll(records[0]))
}

func accessChanges() []change {
	const regrant = "access grant shop=writer --table orders"
	return []change{
		{line: "backup restore DIR/grants.gz", says: refusesShop, hurts: true, undo: "access reset shop --yes"},
		{line: "access default none", code: 7, says: "warning: this closes out .*: c", proof: "access default", shows: "\nall"},
		{line: "access grant shop=writer --table other", code: 6, says: refusesShop, hurts: true, undo: regrant},
		{line: "access grant shop=reader --table orders", code: 6, says: refusesShop, hurts: true, undo: regrant},
		{line: "access grant shop=writer --table orders --etcd", code: 6, says: "^cluster x\nwarning: node c.*\nclient"},
		{line: "access grant shop=writer --table other --etcd", code: 6, says: "warning: .*etcd calls of client shop from table orders, which it uses, to table other"},
		{line: "access grant audit=writer --table orders", code: 6, says: "warning: client audit has a certificate as reader"},
		{line: "access revoke shop --table orders", code: 6, says: refusesShop, hurts: true, undo: "access reset shop --yes"},
		{line: "access default none --yes", code: 6, says: "keep every table", proof: "access list", shows: "warning: the list may lack"},
		{line: "access reset shop --yes", code: 6, says: refusesShop, hurts: true},
	}
}

func fileCertChanges() []change {
	return []change{
		{line: "certs reload", code: 1, says: "node c"},
		{line: "certs rotate", code: 7, says: "node c"},
		{line: "certs rotate rollback", code: 7, says: "rotation"},
		{line: "certs revoke DIR/certs/nodes/b/tls.crt", code: 7, says: "node b is live"},
		{line: "certs revoke DIR/certs/nodes/c/tls.crt --reason lost", says: "warning: node c does not report", proof: "certs revoked", shows: "lost"},
		{line: "certs renew node/a --cluster x", code: 1, says: "node c is down"},
		{line: "certs auto on", says: "down.*c", proof: "certs issuer list", shows: `\nb `},
		{line: "certs revoke DIR/certs/clients/shop/tls.crt", says: "warning: client shop has connected", hurts: true},
	}
}

func automaticCertChanges() []change {
	return []change{
		{line: "certs names add 192.0.2.77", says: "down.*c", proof: "certs names list", shows: "192.0.2.77"},
		{line: "certs names remove 192.0.2.77", says: "warning: clients that connect to 192.0.2.77", proof: "certs names list", shows: `a +localhost,192.0.2.1,127.0.0.1,::1\n`},
		{line: "certs token node b", code: 7, says: "node b is running"},
		{line: "certs token node d=192.0.2.4:8433", proof: "certs enrolled", shows: "node/d.*token"},
		{line: "join LAST --config DIR/d.toml --data DIR/d/data", proof: "certs enrolled", shows: "node/d.*enrolled"},
		{line: "certs token client shop=reader", proof: "certs enrolled", shows: "shop +reader.*token"},
		{line: "certs enrol LAST --dir DIR/reader", proof: "certs enrolled", shows: "shop +reader.*enrolled"},
		{line: "access default none --yes", code: 7, says: "client shop has certificates as reader and as writer"},
		{line: "certs token client shop=writer --table other", says: refusesShop, hurts: true, undo: "access grant shop=writer --table orders"},
		{line: "certs token client shop=reader", says: "warning: client shop has a grant as writer", proof: "certs enrolled", shows: "shop +reader.*token"},
		{line: "certs issuer remove a", says: "warning: no other issuer is live", proof: "certs issuer list", shows: "a +retir"},
		{line: "certs issuer add b", proof: "certs issuer list", shows: `\nb `},
		{line: "certs revoke shop", says: refusesShop, hurts: true, proof: "certs revoked", shows: "refused"},
	}
}

func rollChanges() []change {
	return []change{
		{line: "roll pause", proof: "roll status", shows: "pause"},
		{line: "roll --yes", code: 9, says: "ann"},
		{line: "roll resume --force", code: 8, says: "blocks node b"},
		{line: "roll abort", proof: "roll history", shows: "aborted"},
		{line: "roll abort --force --reason gone --yes", code: 1, says: "aborted"},
		{line: "roll --only b --yes", code: 7, says: "would keep 1 of its 3 voters"},
		{line: "switchover --to b --yes", code: 2, says: "no single leader"},
		{line: "roll rollback --yes", code: 7, says: "nothing to roll back"},
		{line: "roll stage --binary DIR/config.toml", code: 7, says: "node"},
	}
}

// processChanges need ssh, etcd, a child or a binary, so they cannot run in virtual time. newHostSite defines their variables.
func processChanges() []change {
	const (
		load    = "etcd import --from $OLD_ETCD --yes --table "
		reclaim = "cluster reclaim x a=$a b=$b --dir DIR/reclaimed"
	)
	return []change{
		{line: "lock orders nightly -- tidal rows put orders job done", proof: "rows get orders job", shows: "done"},
		{line: "lock orders nightly -- tidal lock orders nightly --no-wait -- true", code: 9, proof: "rows list orders --prefix nightly -o json", shows: `"rows": \[\]`},
		{line: load + "orders", code: 7, says: "open to clients"},
		{line: load + "empty", says: "warning: this refuses requests of client shop on table empty", proof: "rows get empty old", shows: "value"},
		{line: load + "empty --history 30m", says: "warning: .*from 1h to 30m", proof: "tables show empty", shows: "30m"},
		{line: "etcd export --table orders --to $OLD_ETCD --allow-lower-revision --yes", code: 7, says: "that the table lacks"},
		{
			line: "etcd export --table orders --to $NEW_ETCD --allow-lower-revision --yes", says: refusesShop, hurts: true,
			proof: "etcd import --from $NEW_ETCD --dry-run -o json", shows: `"rows": 2`, undo: "tables read-only orders off",
		},
		{line: "roll stage --binary DIR/next", code: 7, says: "node c"},
		{line: "roll rollback --only b --yes", code: 7, says: "would keep 1 of its 3 voters"},
		{line: "cluster create x a=$a b=$b c=$c --timeout 3s", code: 6, says: "node c"},
		{line: "cluster create x a=$a b=$b --zone b=west", code: 7, says: "is not in zone west"},
		{line: "cluster create y b=$b", code: 7, says: "has node b of cluster x"},
		{line: "cluster create y e=$e", proof: "node list --cluster y", shows: `e +serving`},
		{line: "node add c=$d", code: 7, says: "does not have its data"},
		{line: "node add d=$d --zone d=east", proof: "status", shows: `d +serving.*east`},
		{line: "node add d=$d --zone d=west", code: 7, says: "is not in zone west"},
		{line: "node add d=$d,db.example.com", proof: "certs names list", shows: `\nd .*db.example.com`},
		{line: reclaim, code: 7, says: "context x exists", undo: "context remove x"},
		{line: reclaim + " c=$c d=$d", code: 4, says: "node c"},
		{line: reclaim + " d=$d", code: 10, says: "node c is down and has not got the new root", proof: "node list --cluster x", shows: `d +serving`},
		// Binaries change only while every member answers.
		{line: "node remove c --dead --yes --cluster x", proof: "node list --cluster x", shows: `\nb .*\nd `},
		{line: "roll rollback --only b --settle 1s --yes --cluster x", proof: "node list --cluster x", shows: `\nb .*release-A`},
		{line: "roll stage --binary DIR/next --cluster x", proof: "roll --binary DIR/next --only d --settle 1s --yes --cluster x", shows: "node d: .*already"},
	}
}

func TestChangesRefuseOrWarnOrDoNoHarmWithANodeDown(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	// A roll catches signals, and the runtime must start that work outside virtual time.
	_, stop := signal.NotifyContext(t.Context(), syscall.SIGPIPE)
	stop()
	for name, w := range walks() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { newSite(t).walk(w) })
		})
	}
}

func (s *site) walk(w walk) {
	w.prepare(s)
	s.machines["c"].powerOff()
	s.pass(8 * time.Second)
	s.work()
	s.pass(6 * time.Second) // the nodes measure its rates
	last := ""
	for _, c := range w.changes {
		c.line = strings.ReplaceAll(c.line, "LAST", last)
		last = lastWord(s.try(&c))
	}
}

// try makes a change, judges it, and returns its output.
func (s *site) try(c *change) string {
	s.failures.Store(0)
	code, said := s.tidal(c.line)
	hasLostAnswer := c.endsQuorum && code == 1 && strings.Contains(said, "(outcome-unknown)")
	if (code != c.code && !hasLostAnswer) || !regexp.MustCompile(c.says).MatchString(said) {
		s.Fatalf("tidal %.100s: exit code %d, want %d and %q:\n%s", c.line, code, c.code, c.says, said)
	}

	s.pass(time.Second)
	if c.proof != "" {
		if _, shown := s.tidal(c.proof); !regexp.MustCompile(c.shows).MatchString(shown) {
			s.Errorf("after tidal %s, tidal %s lacks %q:\n%s", c.line, c.proof, c.shows, shown)
		}
	}
	s.pass(2 * time.Second) // a write that hangs fails within this time
	switch hurt := s.failures.Load() > 0; {
	case hurt != c.hurts:
		s.Errorf("tidal %s: writes fail: %t, want %t:\n%s", c.line, hurt, c.hurts, said)
	case hurt && !strings.HasPrefix(c.says, "warning: "):
		s.Errorf("tidal %s hurts without a warning", c.line)
	case c.code == 0 && !hurt && c.proof == "":
		s.Errorf("tidal %s has no proof of its effect", c.line)
	}
	if c.undo != "" {
		s.tidal(c.undo) // the next change sees whether shop works again
		s.pass(3 * time.Second)
	}
	return said
}

// leavesClustersAlone lists the commands that read a cluster, change only files, or run a server.
const leavesClustersAlone = `serve, proxy, dev, dev status, dev stop, status, clients, events, top, check, wait ready, wait caught-up, version,
	tables list, tables show, tables usage, tables check, rows get, rows show, rows list, rows watch, rows log, leases list, leases show, leases locks,
	access list, node list, cluster level, backup keygen, backup run, backup status, backup create, backup list, backup verify,
	roll status, roll watch, roll history, roll show, certs enrolled, certs issuer list, certs names list, certs gen, certs ca init,
	certs issue node, certs issue client, certs csr, certs sign, certs check, certs confirm, certs bundle show, certs bundle add, certs bundle remove,
	certs export k8s, certs export pem, certs export pkcs12, certs revoked, certs rotate status, context list, context show, context use, context add, context remove, context reset,
	config example, config check, config explain, debug bundle, debug identity, debug state, debug log, completion bash, completion zsh, completion fish`

func TestEveryCommandThatChangesAClusterIsWalked(t *testing.T) {
	known := regexp.MustCompile(`,\s+`).Split(leavesClustersAlone, -1)
	root := (&app{}).root()
	changes := processChanges()
	for _, w := range walks() {
		changes = append(changes, w.changes...)
	}
	for _, c := range changes {
		l, err := parse(root, strings.Fields(c.line))
		if err != nil {
			t.Fatal(err)
		}
		known = append(known, strings.TrimPrefix(l.called("tidal"), "tidal "))
	}
	eachCommand(func(called string, c *cli.Command) {
		if c.Action != nil && !c.Hidden && !slices.Contains(known, strings.TrimPrefix(called, "tidal ")) {
			t.Errorf("%s has no case in walks or processChanges, and is not in leavesClustersAlone", called)
		}
	})
}

func TestRemovalOfALeaseNamesItsLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		cl := s.connect("shop")
		lock, err := cl.Lock(t.Context(), "orders", "nightly", client.LockOptions{})
		s.check(err)
		defer func() { _ = lock.Unlock(t.Context()) }() // its lease is gone
		list, err := cl.Locks(t.Context(), "orders")
		s.check(err)
		s.expect("leases remove orders "+list.Locks[0].Holder.Lease.String(), 0, "warning: this passes the lock nightly on")
	})
}

// The totals of the progress line may be estimates, and an incremental backup has none. So a restore has to count the
// backup's rows of a table that it leaves alone.
func TestContinuedRestoreReportsTheExactRowsOfATableThatWasCompleteAlready(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("rows put orders first value")
		s.do("backup create DIR/full.gz")
		s.do("rows put orders second value")
		s.do("backup create DIR/later.gz --since DIR/full.gz")

		const restore = "backup restore DIR/full.gz DIR/later.gz --table orders --as copy"
		s.do(restore)

		// This row is not from the backup, and so it must not be counted.
		s.do("rows put copy third value")

		const noRowWrittenAndTwoPresent = `\ncopy +0 +2 `
		s.expect(restore+" --continue", 0, noRowWrittenAndTwoPresent)
	})
}

func TestRestoreTellsADroppedTableFromItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("tables create gone")
		s.do("tables create again")

		ctx, stopArchiver := context.WithCancel(t.Context())
		defer stopArchiver()
		archiverEnded := make(chan error, 1)
		go func() {
			line := []string{"tidal", "backup", "run", s.dir + "/archive", "--no-encryption"}
			archiverEnded <- s.app(&strings.Builder{}).runLine(ctx, line)
		}()

		// The archiver needs some rounds to store each change. The time is virtual.
		for _, change := range []string{"tables remove gone --yes", "tables remove again --yes", "tables create again"} {
			sleep.For(ctx, 20*time.Second)
			s.do(change)
		}
		sleep.For(ctx, 20*time.Second)
		stopArchiver()
		s.check(<-archiverEnded)

		const bothNotes = `an earlier table with the name again was dropped.*\ntable gone was dropped`
		s.expect("backup restore DIR/archive --dry-run", 0, bothNotes)
	})
}

func TestMoveThatIsGivenUpEndsItsCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("cluster balance off")
		s.do("node drain c --wait")
		s.do("tables create notes --replicas 2")
		s.do("node undrain c")

		// The node itself tells the metadata that its drain has ended. The time is virtual.
		sleep.For(t.Context(), time.Second)
		s.machines["c"].powerOff() // its lease still admits the move
		time.AfterFunc(2*time.Second, func() { s.tidal("tables move notes --from c --to b --no-wait") })
		s.expect("tables move notes --from b --to c --timeout 20s", 6, "to node c was given up")
	})
}

func TestPreferWarnsOfAZoneThatTheClusterCannotLose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("cluster prefer --zone zone-a", 0, "^cluster x\nzone-a\n$")
		s.machines["c"].powerOff()
		s.machines["c"].options.Config.Node.Zone = "zone-b"
		s.boot("c")
		s.pass(10 * time.Second)
		s.expect("cluster prefer --zone zone-a", 0, "warning: the loss of zone zone-b would stop the cluster.*\nzone-a\n$")
	})
}

func TestCertsGenLetsALaterHostJoinTheClusterOfAContext(t *testing.T) {
	s := &site{T: t, dir: t.TempDir()}
	s.run = s.runInMemory
	const gen = "certs gen --dir DIR/certs --cluster prod --wildcard *.db.example.com"
	s.do(gen)
	s.do("context add prod --endpoint https://a.db.example.com:8433")
	said := s.expect(gen+" --node a=a.db.example.com --node d=d.db.example.com", 0, "which joins cluster prod:\n  scp -r .*/hosts/d d.db.example.com: ")
	configuration, err := os.ReadFile(filepath.Join(s.dir, "certs", "hosts", "d", "tidal.toml"))
	s.check(err)
	if strings.Contains(said, "hosts/a") || !strings.Contains(string(configuration), `join = ["https://a.db.example.com:8433"]`) {
		t.Errorf("%s\n%s", said, configuration)
	}
}
