package faults_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// truthTables is the number of tables, each with a replica on every node.
const truthTables = 3

// writeNodeContexts writes a context for each node, with that node as its only endpoint.
func writeNodeContexts(t *testing.T, c *rig.Cluster) {
	t.Helper()
	text := []byte("version = 1\n")
	for _, n := range c.Nodes {
		text = fmt.Appendf(text, "[clusters.%s]\nendpoints = [%q]\nca = 'certs/bundle.crt'\n"+
			"cert = 'certs/clients/admin/tls.crt'\nkey = 'certs/clients/admin/tls.key'\n", n.ID, c.Scheme()+n.Listen)
	}
	if err := os.WriteFile(filepath.Join(c.Dir, "contexts.toml"), text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// printed is the result of a command.
type printed struct {
	code           int
	stdout, stderr string
	took           time.Duration
}

// runCommand runs a command with the contexts of writeNodeContexts.
func runCommand(t *testing.T, c *rig.Cluster, args ...string) printed {
	t.Helper()
	var stdout, stderr strings.Builder
	cmd, began := c.Command(t, args...), time.Now()
	cmd.Env = append(cmd.Env, "TIDAL_CONFIG="+filepath.Join(c.Dir, "contexts.toml"))
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); cmd.ProcessState == nil {
		return printed{code: -1, stderr: err.Error()}
	}
	return printed{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String(), time.Since(began)}
}

func (p printed) exits(code int) error {
	if p.code != code {
		return fmt.Errorf("exit %d, want %d: %s", p.code, code, p.stderr)
	}
	return nil
}

func (p printed) decode(code int, into any) error {
	if err := p.exits(code); err != nil {
		return err
	}
	return json.Unmarshal([]byte(p.stdout), into)
}

// facts is the state that a test has put a cluster of three into.
type facts struct {
	outage

	c       *rig.Cluster
	broken  []string // ids of the victims
	settled bool     // leases have ended and elections are over
}

func (f *facts) hit(t *testing.T, victim int) {
	t.Helper()
	f.inflict(t, f.c, victim)
	f.broken = append(f.broken, f.c.Nodes[victim].ID)
}

func (f *facts) quorum() bool { return len(f.broken) < 2 }

// code returns the exit code of a command that fails with this one on a broken cluster.
func (f *facts) code(broken int) int {
	if len(f.broken) == 0 {
		return 0
	}
	return broken
}

// compare runs all commands at once against each node, and returns where they contradict the
// facts. A node that answers is named with --endpoint; a dead one is the only endpoint of a context.
func (f *facts) compare(t *testing.T) error {
	t.Helper()
	checks := map[string]func(printed) error{
		"status -o json": f.status, "top -o json": f.top, "node list -o json": f.nodeList,
		"tables list -o json": f.tableList, "tables show t0 -o json": f.describe,
		"roll --dry-run":          f.plan,
		"check":                   func(p printed) error { return f.blames(p, 10) },
		"check --min-ready 3":     func(p printed) error { return f.blames(p, 10) },
		"wait ready --timeout 5s": func(p printed) error { return f.blames(p, 6) },
	}
	var (
		all     sync.WaitGroup
		mu      sync.Mutex
		wrong   []error
		slowest = map[string]time.Duration{}
	)
	for _, n := range f.c.Nodes {
		for line, check := range checks {
			args := f.c.AsAdminAt([]*rig.Node{n}, strings.Fields(line)...)
			if f.dead && slices.Contains(f.broken, n.ID) {
				args = append(strings.Fields(line), "--cluster", n.ID)
			}
			all.Go(func() {
				p := runCommand(t, f.c, args...)
				mu.Lock()
				defer mu.Unlock()
				slowest[args[0]] = max(slowest[args[0]], p.took.Round(10*time.Millisecond))
				if err := check(p); err != nil {
					wrong = append(wrong, fmt.Errorf("tidal %s, asked of %s: %w", line, n.ID, err))
				}
			})
		}
	}
	all.Wait()
	t.Logf("broken %v: %d of %d answers are wrong; slowest: %v", f.broken, len(wrong), len(checks)*len(f.c.Nodes), slowest)
	return errors.Join(append(wrong, f.writes(t))...)
}

// writes checks that a settled cluster with a quorum takes a write through each context.
func (f *facts) writes(t *testing.T) error {
	t.Helper()
	if !f.settled || !f.quorum() {
		return nil
	}
	for _, n := range f.c.Nodes {
		if err := runCommand(t, f.c, "rows", "put", "t0", "key", "value", "--cluster", n.ID).exits(0); err != nil {
			return fmt.Errorf("tidal rows put, asked of %s: %w", n.ID, err)
		}
	}
	return nil
}

// blames checks the exit code, and that the error names every victim.
func (f *facts) blames(p printed, code int) error {
	for _, id := range f.broken {
		if !strings.Contains(p.stderr, id) {
			return fmt.Errorf("exit %d, and %s is not named: %s", p.code, id, p.stderr)
		}
	}
	return p.exits(f.code(code))
}

// plan checks that a roll is refused. The exit code depends on whether a quorum confirmed the view.
func (f *facts) plan(p printed) error { return f.blames(p, max(p.code, 1)) }

// shownNode is a node in the JSON of a command.
type shownNode struct {
	Node, Why string
	State     api.MemberState
}

func (f *facts) status(p printed) error {
	var out struct {
		api.Status

		Nodes []shownNode
	}
	if err := p.decode(f.code(10), &out); err != nil {
		return err
	}
	return errors.Join(f.nodes(out.Nodes), f.overall(&out.Status))
}

func (f *facts) top(p printed) error {
	var out struct {
		Status api.Status
		Nodes  []shownNode
	}
	if err := p.decode(f.code(10), &out); err != nil {
		return err
	}
	return errors.Join(f.nodes(out.Nodes), f.overall(&out.Status))
}

func (f *facts) nodeList(p printed) error {
	var out struct{ Nodes []shownNode }
	if err := p.decode(0, &out); err != nil {
		return err
	}
	return f.nodes(out.Nodes)
}

func (f *facts) tableList(p printed) error {
	var out api.TableList
	if err := p.decode(0, &out); err != nil {
		return err
	}
	return f.tables(out.Tables)
}

func (f *facts) describe(p printed) error {
	var out api.Table
	if err := p.decode(0, &out); err != nil {
		return err
	}
	return f.table(&out)
}

// silent reports whether a node takes no part in the cluster.
func (f *facts) silent(id string) bool { return !f.heard && slices.Contains(f.broken, id) }

func (f *facts) overall(s *api.Status) error {
	if f.silent(s.MetaLeader) || (!f.quorum() && s.MetaLeader != "") || (f.quorum() && f.settled && s.MetaLeader == "") {
		return fmt.Errorf("the metadata is led by %q", s.MetaLeader)
	}
	if s.Window == nil || s.Window.Tolerance == nil || s.Window.Tolerance.Failures != 1-len(f.broken) {
		return fmt.Errorf("want a tolerance of %d failures: %+v", 1-len(f.broken), s.Window)
	}
	for _, m := range s.Members {
		if m.Lease == nil && m.LastVersion == "" {
			return fmt.Errorf("the last version of %s is missing", m.Node)
		}
	}
	return f.tables(s.Tables)
}

func (f *facts) nodes(all []shownNode) error {
	if len(all) != len(f.c.Nodes) {
		return fmt.Errorf("the nodes are %+v", all)
	}
	for _, n := range all {
		want, early, cause := api.MemberServing, api.MemberServing, ""
		switch victim := slices.Contains(f.broken, n.Node); {
		case victim && f.dead:
			want, early, cause = api.MemberDown, api.MemberDown, f.cause
		case victim:
			want, early, cause = api.MemberNotReady, api.MemberStale, f.cause
		case !f.quorum():
			want = api.MemberNotReady
		}
		if (n.State != want && (f.settled || n.State != early)) || !strings.Contains(n.Why, cause) {
			return fmt.Errorf("%s is %s (%s), want %s (%s)", n.Node, n.State, n.Why, want, cause)
		}
	}
	return nil
}

func (f *facts) tables(all []api.Table) error {
	if len(all) != truthTables {
		return fmt.Errorf("%d tables, want %d", len(all), truthTables)
	}
	for i := range all {
		if err := f.table(&all[i]); err != nil {
			return err
		}
	}
	return nil
}

func (f *facts) table(x *api.Table) error {
	want := []api.TableState{api.TableDegraded}
	switch {
	case !f.quorum():
		want = []api.TableState{api.TableNoQuorum}
	case f.heard || len(f.broken) == 0:
		want = []api.TableState{api.TableServing, api.TableMoving}
	case !f.settled: // the election may still run
		want = append(want, api.TableUnsure, api.TableNoOwner)
	}
	if !slices.Contains(want, x.State) || (f.silent(x.Owner) && x.State != api.TableUnsure) || (f.settled && slices.Contains(f.broken, x.Owner)) {
		return fmt.Errorf("table %s is %s with owner %q, want %v", x.Name, x.State, x.Owner, want)
	}
	for _, r := range x.Replicas {
		if r.Live == f.silent(r.Node) {
			return fmt.Errorf("table %s: the replica on %s is live: %t", x.Name, r.Node, r.Live)
		}
	}
	return nil
}
