package interop_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll"
)

const (
	requestLimit   = 5 * time.Second // after which a request of a client has failed
	clientInterval = time.Second / 30
)

// foreignClient makes one write at a time, and never sends one twice. Without a connection it takes
// the next node that accepts one.
type foreignClient interface {
	write() error
	close()
}

// foreignSystem is a running cluster of another system.
type foreignSystem struct {
	*services

	flags   []string               // of `tidal roll init`
	secrets []string               // NAME=VALUE
	ready   func(s *service) error // as the profile's probe
	client  func(n int) foreignClient
	// clients write at clientInterval each. An outage of milliseconds needs many, or chance decides the comparison.
	clients int // 0: three
	// drainMark is a text that a node logs once for each drain. It takes the place of the comparison for a system in which
	// the cost of one change of the leader varies by more than the roll saves.
	drainMark string
	// endanger makes the probe safe refuse. nil: a node that is down does.
	endanger func() error
	// ownView asks the system's own tool about a node.
	ownView func(s *service) ownView
}

func TestProfileRollsEtcd(t *testing.T) {
	c := startEtcd(t)
	// A member logs this when it stops as a follower. The leader does so only if the roll has drained it.
	c.drainMark = "skipped leadership transfer; local server is not leader"
	checkProfile(t, "etcd", c)
}

func TestProfileRollsNATS(t *testing.T)    { checkProfile(t, "nats", startNATS(t)) }
func TestProfileRollsValkey(t *testing.T)  { checkProfile(t, "valkey", startValkey(t)) }
func TestProfileRollsPatroni(t *testing.T) { checkProfile(t, "patroni", startPatroni(t)) }

// checkProfile rolls a cluster from the printed file, and compares the failed requests with those of a
// plain loop. The loop's cost depends on when it meets the leader, so each round has it at another place.
func checkProfile(t *testing.T, profile string, c *foreignSystem) {
	t.Helper()
	c.printFile(t, rig.Foreign(t, "tidal-0.5.0"), profile)
	c.convertRecipe(t, profile)
	c.withLeaderAt(t, 0)
	drainsBefore := c.countDrains(t)
	c.checkPlanOfRelease(t)
	c.checkOneMoreDrain(t, drainsBefore)
	c.printFile(t, rig.Binary(t), profile)
	var loop, rolled []clientCost
	for round := range tier.Pick(t, 1, 1, 3) {
		order := c.withLeaderAt(t, round*len(c.All)/3%len(c.All))
		loop = append(loop, c.underLoad(t, func() { c.loop(t, order) }))
		if profile == "patroni" {
			cloneReplicasAgain(t, c)
		}
		c.awaitPlan(t)
		drainsBefore = c.countDrains(t)
		rolled = append(rolled, c.underLoad(t, func() { c.roll(t, "--settle", "2s") }))
		c.checkOneMoreDrain(t, drainsBefore)
		t.Logf("round %d: loop: %s", round+1, loop[round])
		t.Logf("round %d: roll: %s", round+1, rolled[round])
	}
	byLoop, byRoll := totalCost(loop), totalCost(rolled)
	t.Logf("%s: failed requests: %d of %d in a plain loop, %d of %d in tidal roll; longest pause: %s and %s",
		profile, byLoop.failed, byLoop.sent, byRoll.failed, byRoll.sent, byLoop.pause, byRoll.pause)
	isWorse := byRoll.failed > byLoop.failed && c.drainMark == ""
	if isWorse || (profile == "valkey" && (byRoll.failed > 0 || byLoop.failed == 0)) {
		t.Errorf("the roll failed %d requests, and the loop %d", byRoll.failed, byLoop.failed)
	}
	c.checkRefusals(t)
	journal, err := os.ReadFile(filepath.Join(c.Dir, "rolls", profile+".json"))
	for _, secret := range c.secrets {
		if name, value, _ := strings.Cut(secret, "="); err != nil || bytes.Contains(journal, []byte(value)) {
			t.Errorf("the journal has the value of %s, or is missing: %v", name, err)
		}
	}
}

// environment returns that of the operator.
func (c *foreignSystem) environment(t *testing.T) []string {
	t.Helper()
	return slices.Concat(harness.Environment(), c.secrets, []string{
		"TIDAL_CONFIG=" + filepath.Join(c.Dir, "config.toml"),
		"PATH=" + filepath.Join(c.sshd.dir, "local") + ":" + filepath.Dir(rig.Foreign(t, "etcdctl")) + ":" + os.Getenv("PATH"),
	})
}

// tidal runs a command as the operator.
func (c *foreignSystem) tidal(t *testing.T, args ...string) (code int, stdout, stderr []byte) {
	t.Helper()
	return c.run(t, rig.Binary(t), args...)
}

func (c *foreignSystem) run(t *testing.T, binary string, args ...string) (code int, stdout, stderr []byte) {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = c.environment(t)
	var out, talk bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &out, &talk, harness.DieWithParent()
	_ = cmd.Run()
	return cmd.ProcessState.ExitCode(), out.Bytes(), talk.Bytes()
}

// printFile saves the output of a binary's `roll init` unchanged.
func (c *foreignSystem) printFile(t *testing.T, binary, profile string) {
	t.Helper()
	leaf := filepath.Join(c.Certs, "clients", "admin", "tls")
	args := append([]string{"roll", "init", "--profile", profile, "--ca", filepath.Join(c.Certs, "bundle.crt"), "--cert", leaf + ".crt", "--key", leaf + ".key"}, c.flags...)
	for _, s := range c.All {
		args = append(args, "--node", s.ID+"="+s.Host)
	}
	for _, secret := range c.secrets {
		name, _, _ := strings.Cut(secret, "=")
		args = append(args, "--secret", name)
	}
	code, text, talk := c.run(t, binary, args...)
	if code != 0 {
		t.Fatalf("roll init: exit %d\n%s", code, talk)
	}
	path := filepath.Join(c.Dir, "config.toml")
	foreign.WriteFile(t, path, string(text), 0o600)
	code, _, talk = c.tidal(t, "config", "check", path)
	if code != 0 {
		t.Fatalf("config check: exit %d\n%s", code, talk)
	}
}

// planWhen makes plans until one is accepted.
func (c *foreignSystem) planWhen(t *testing.T, accept func(p *roll.Plan) bool) *roll.Plan {
	t.Helper()
	var p *roll.Plan
	rig.Eventually(t, 2*time.Minute, func() error {
		_, out, talk := c.tidal(t, "roll", "--dry-run", "-o", "json")
		p = new(roll.Plan)
		if json.Unmarshal(out, p) != nil || !accept(p) {
			<-time.After(time.Second)
			return fmt.Errorf("%s%+v", talk, p.Checks)
		}
		return nil
	})
	return p
}

// awaitPlan waits until no check blocks or warns.
func (c *foreignSystem) awaitPlan(t *testing.T) *roll.Plan {
	t.Helper()
	return c.planWhen(t, func(p *roll.Plan) bool {
		return !slices.ContainsFunc(p.Checks, func(c roll.Check) bool { return c.Level == roll.Block || c.Level == roll.Warn })
	})
}

// withLeaderAt returns the nodes in their cyclic order, with a leader at an index.
func (c *foreignSystem) withLeaderAt(t *testing.T, index int) []*service {
	t.Helper()
	p := c.awaitPlan(t)
	last := p.Nodes[len(p.Nodes)-1]
	if last.Role != roll.RoleLeader || p.Nodes[0].Role != roll.RoleFollower || last.Version == "" {
		t.Fatalf("the plan has %+v", p.Nodes)
	}
	from := (slices.IndexFunc(c.All, func(s *service) bool { return s.ID == last.Node }) - index + len(c.All)) % len(c.All)
	return slices.Concat(c.All[from:], c.All[:from])
}

// loop restarts each node and waits until it is ready, as a shell script or a play with `serial: 1` does.
func (c *foreignSystem) loop(t *testing.T, order []*service) {
	t.Helper()
	for _, s := range order {
		if out, err := exec.Command(filepath.Join(c.sshd.dir, "local", "ssh"), s.Host, "sudo systemctl restart "+c.unit).CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		c.awaitReady(t, s)
	}
}

func (c *foreignSystem) awaitReady(t *testing.T, nodes ...*service) {
	t.Helper()
	for _, s := range nodes {
		rig.Eventually(t, 3*time.Minute, func() error {
			<-time.After(200 * time.Millisecond)
			return c.ready(s)
		})
	}
}

// roll runs a roll, which must restart each node once.
func (c *foreignSystem) roll(t *testing.T, flags ...string) {
	t.Helper()
	c.rollWith(t, rig.Binary(t), flags...)
}

func (c *foreignSystem) rollWith(t *testing.T, binary string, flags ...string) {
	t.Helper()
	want := c.starts()
	for i := range want {
		want[i]++
	}
	code, out, talk := c.run(t, binary, append([]string{"roll", "--yes"}, flags...)...)
	if got := c.starts(); code != 0 || !slices.Equal(got, want) {
		t.Fatalf("roll: exit %d; the nodes were started %v times, want %v\n%s%s", code, got, want, out, talk)
	}
	t.Logf("%s", talk)
}

// convertRecipe requires that a roll refuses a recipe with copied rules, and runs the command that the refusal prints.
func (c *foreignSystem) convertRecipe(t *testing.T, profile string) {
	t.Helper()
	command := "context add " + profile + " --profile " + profile + " --force"
	if code, _, messages := c.tidal(t, "roll", "--yes"); code != 7 || !strings.Contains(string(messages), command) {
		t.Fatalf("roll: exit %d, want a refusal with the command that converts\n%s", code, messages)
	}
	c.awaitSuccess(t, rig.Binary(t), strings.Fields(command)...)
}

// checkPlanOfRelease carries out a plan that the previous release has saved. That plan is refused unless the recipe's
// fingerprint is the same.
func (c *foreignSystem) checkPlanOfRelease(t *testing.T) {
	t.Helper()
	c.awaitSuccess(t, rig.Binary(t), "status")
	plan := filepath.Join(c.Dir, "plan.json")
	c.awaitSuccess(t, rig.Foreign(t, "tidal-0.8.0"), "roll", "--dry-run", "--settle", "2s", "--out", plan)
	c.roll(t, "--plan", plan)
}

func (c *foreignSystem) awaitSuccess(t *testing.T, binary string, args ...string) (stdout []byte) {
	t.Helper()
	rig.Eventually(t, time.Minute, func() error {
		code, out, talk := c.run(t, binary, args...)
		stdout = out
		if code != 0 {
			<-time.After(time.Second)
			return fmt.Errorf("%q: exit %d\n%s%s", args, code, out, talk)
		}
		return nil
	})
	return stdout
}

// countDrains returns how often each node has logged drainMark. It is empty for a system without one.
func (c *foreignSystem) countDrains(t *testing.T) map[string]int {
	t.Helper()
	drains := map[string]int{}
	if c.drainMark == "" {
		return drains
	}
	for _, s := range c.All {
		text, err := os.ReadFile(s.Log)
		if err != nil {
			t.Fatal(err)
		}
		drains[s.ID] = bytes.Count(text, []byte(c.drainMark))
	}
	return drains
}

// checkOneMoreDrain demands that a roll has drained each node once.
func (c *foreignSystem) checkOneMoreDrain(t *testing.T, before map[string]int) {
	t.Helper()
	for node, after := range c.countDrains(t) {
		if drains := after - before[node]; drains != 1 {
			t.Fatalf("node %s was drained %d times in one roll", node, drains)
		}
	}
}

// checkRefusals stops a follower: no roll may begin, and the probe safe must notice it by itself.
func (c *foreignSystem) checkRefusals(t *testing.T) {
	t.Helper()
	follower := c.awaitPlan(t).Nodes[0].Node
	c.All[slices.IndexFunc(c.All, func(s *service) bool { return s.ID == follower })].Stop()
	before := c.starts()
	code, out, talk := c.tidal(t, "roll", "--yes")
	if code != 7 || !slices.Equal(c.starts(), before) {
		t.Errorf("with node %s down: exit %d, and %v starts after %v\n%s%s", follower, code, c.starts(), before, out, talk)
	}
	t.Logf("with node %s down: exit %d\n%s%s", follower, code, out[max(0, bytes.LastIndex(out, []byte("\nNODE "))):], talk)
	if c.endanger != nil {
		rig.Eventually(t, time.Minute, c.endanger)
	}
	c.awaitUnsafe(t)
}

func (c *foreignSystem) awaitUnsafe(t *testing.T) {
	t.Helper()
	c.planWhen(t, func(p *roll.Plan) bool {
		at := slices.IndexFunc(p.Checks, func(c roll.Check) bool { return c.Name == "safe" && c.Level == roll.Block })
		if at >= 0 {
			t.Logf("safe: %s", p.Checks[at].Detail)
		}
		return at >= 0
	})
}

// clientCost holds the failures and pauses that clients saw during a procedure.
type clientCost struct {
	sent, failed int
	pause        time.Duration // the longest between two successes of one client
	causes       map[string]int
}

func (c clientCost) String() string {
	return fmt.Sprintf("%d of %d failed, longest pause %s; %v", c.failed, c.sent, c.pause, c.causes)
}

func totalCost(all []clientCost) clientCost {
	sum := clientCost{causes: map[string]int{}}
	for _, c := range all {
		sum.sent, sum.failed, sum.pause = sum.sent+c.sent, sum.failed+c.failed, max(sum.pause, c.pause)
		for cause, n := range c.causes {
			sum.causes[cause] += n
		}
	}
	return sum
}

// underLoad runs a procedure while the clients write. It ends once each has
// succeeded afterwards, so that an outage at the end counts in full.
func (c *foreignSystem) underLoad(t *testing.T, procedure func()) clientCost {
	t.Helper()
	costs, done := make([]clientCost, cmp.Or(c.clients, 3)), make(chan struct{})
	var clients sync.WaitGroup
	func() {
		defer clients.Wait()
		defer close(done)
		for n := range costs {
			client := c.client(n)
			rig.Eventually(t, time.Minute, client.write)
			clients.Go(func() {
				<-time.After(time.Duration(n) * clientInterval / time.Duration(len(costs)))
				costs[n] = writeUntil(client, done)
			})
		}
		procedure()
	}()
	return totalCost(costs)
}

func writeUntil(client foreignClient, done <-chan struct{}) clientCost {
	defer client.close()
	cost, last := clientCost{causes: map[string]int{}}, time.Now()
	tick := time.NewTicker(clientInterval)
	defer tick.Stop()
	for range tick.C {
		cost.sent++
		err := client.write()
		if err == nil {
			cost.pause, last = max(cost.pause, time.Since(last).Round(time.Millisecond)), time.Now()
		} else {
			for errors.Unwrap(err) != nil { // without the addresses
				err = errors.Unwrap(err)
			}
			cost.failed++
			cost.causes[fmt.Sprintf("%.80v", err)]++
		}
		select {
		case <-done:
			if err == nil || time.Since(last) > time.Minute {
				return cost
			}
		default:
		}
	}
	return cost
}
