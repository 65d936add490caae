//go:build unix

package life_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/cmd/tidal/internal/commands/backup"
	"tidal/cmd/tidal/internal/commands/certs"
	"tidal/cmd/tidal/internal/commands/cluster"
	"tidal/cmd/tidal/internal/commands/nodes"
	"tidal/cmd/tidal/internal/commands/status"
	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/provision"
)

const (
	clusterName  = "prod"
	operatorHost = "10.1.0.1"
	life         = 30 * time.Second // of automatic certificates
	day          = 24 * time.Hour
	patience     = 2 * time.Minute // for what the cluster does by itself
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// transcript holds the commands and the nodes' logs of a run.
type transcript struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *transcript) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *transcript) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// world is a cluster with its operator, its applications and the thieves of its former keys.
type world struct {
	t      *testing.T
	random *rand.Rand
	log    *transcript
	net    *inmemory.Network
	levels api.Levels

	home     string     // of the operator
	machines []*machine // the members
	hosts    int        // number of addresses that have been given out
	apps     []*application
	revoked  []*revokedKey
	backup   *backupFile // the last one; may be nil

	credentials map[string]credential // all that the directory has ever held, by serial
}

func newWorld(t *testing.T, seed uint64, log *transcript) *world {
	t.Helper()
	w := &world{t: t, random: rand.New(rand.NewPCG(seed, 0)), log: log, net: inmemory.NewNetwork(), levels: node.Levels(), home: t.TempDir()}
	w.credentials = map[string]credential{}
	t.Cleanup(w.switchOff)
	return w
}

func (w *world) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(w.log, "%s ## %s\n", time.Now().UTC().Format(time.RFC3339Nano), fmt.Sprintf(format, args...))
}

func (w *world) wait(d time.Duration) { sleep.For(w.t.Context(), d) }

func (w *world) chance(oneIn int) bool { return w.random.IntN(oneIn) == 0 }

func pick[T any](w *world, all []T) T { return all[w.random.IntN(len(all))] }

func (w *world) dir() string      { return filepath.Join(w.home, clusterName) }
func (w *world) contexts() string { return filepath.Join(w.home, "config.toml") }

func (w *world) newHost() string {
	w.hosts++
	return fmt.Sprintf("10.0.0.%d", w.hosts)
}

func (w *world) newMachine() *machine {
	host := w.newHost()
	m := &machine{w: w, id: fmt.Sprint("n", w.hosts), host: host, dir: w.t.TempDir()}
	w.machines = append(w.machines, m)
	return m
}

func (w *world) dropMachine(m *machine) {
	m.loseVolume()
	w.machines = slices.DeleteFunc(w.machines, func(other *machine) bool { return other == m })
}

func (w *world) runningMachine() *machine {
	return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.powerOff != nil })]
}

func (w *world) endpoints() (urls []string) {
	for _, m := range w.machines {
		urls = append(urls, m.url())
	}
	return urls
}

// updateContext gives the operator's file the members' addresses.
func (w *world) updateContext() {
	admin := pki.ClientFiles(w.dir(), "admin")
	must(contexts.WriteContext(w.contexts(), clusterName, contexts.ClusterContext{Endpoints: w.endpoints(), CA: admin.CA, Cert: admin.Cert, Key: admin.Key}))
}

func (w *world) switchOff() {
	for _, a := range w.apps {
		a.stop()
	}
	for _, m := range w.machines {
		m.stop()
	}
}

// outcome is the end of a command.
type outcome struct {
	stdout, said string
	err          error
}

func (o outcome) refused() bool {
	return fault.CodeOf(o.err) == fault.Refused || api.CodeOf(o.err) == api.CodeConflict
}

func (w *world) app(stdout, stderr io.Writer) console.App {
	return console.App{
		Stdin: strings.NewReader(""), Stdout: stdout, Stderr: stderr, Version: "test", Dial: w.net.DialFrom(operatorHost),
		Levels: func() (api.Levels, error) { return w.levels, nil },
		Env: func(name string) (string, bool) {
			if name != "TIDAL_CONFIG" {
				return "", false
			}
			return w.contexts(), true
		},
	}
}

// tidal runs a command. Its flags must precede its arguments.
func (w *world) tidal(args ...string) outcome {
	w.t.Helper()
	if args[0] != "certs" {
		return w.execute(args)
	}
	before := w.currentCredentials()
	o := w.execute(args)
	w.checkCommand(args, before, o)
	return o
}

func (w *world) execute(args []string) outcome {
	w.logf("tidal %.200s", strings.Join(args, " "))
	var stdout, said transcript
	sh := w.app(&stdout, io.MultiWriter(&said, w.log))
	root := &cli.App{
		Name: "tidal", HideHelp: true, HideVersion: true, DisableSliceFlagSeparator: true, Writer: &stdout, ExitErrHandler: func(*cli.Context, error) {},
		Commands: []*cli.Command{certs.JoinCommand(sh), certs.Command(sh), nodes.Command(sh), cluster.Command(sh), backup.Command(sh), status.Command(sh)},
	}
	err := root.RunContext(w.t.Context(), append([]string{"tidal"}, args...))
	if err != nil {
		(&console.App{Stderr: io.MultiWriter(&said, w.log)}).ReportError(err)
	}
	return outcome{strings.TrimSpace(stdout.String()), said.String(), err}
}

// do runs a command that must succeed.
func (w *world) do(args ...string) outcome {
	w.t.Helper()
	o := w.tidal(args...)
	if o.err != nil {
		w.t.Fatalf("tidal %s: %s", strings.Join(args, " "), o.said)
	}
	return o
}

// admin returns a client as the operator's commands make it. The caller closes it.
func (w *world) admin() (*client.Client, contexts.Target) {
	w.t.Helper()
	sh := w.app(io.Discard, w.log)
	target := must(sh.Selector().ContextTarget(w.contexts(), must(contexts.ReadContexts(w.contexts())), clusterName))
	cl, err := target.Connect()
	if err != nil {
		w.t.Fatalf("the admin cannot connect: %v", err)
	}
	return cl, target
}

// installer returns the options of the commands that use ssh.
func (w *world) installer(on ...*machine) provision.CreateOptions {
	var args provision.HostArguments
	for _, m := range on {
		args.Nodes = append(args.Nodes, m.id+"="+m.host)
	}
	ssh := func(_ context.Context, s provision.Script) (string, error) {
		_, task, _ := strings.Cut(s.Task, "): ")
		return on[slices.IndexFunc(on, func(m *machine) bool { return m.host == s.Login })].perform(task, s.Text)
	}
	sh := w.app(io.Discard, w.log)
	return provision.CreateOptions{
		Options: provision.Options{
			Hosts: must(provision.ParseHosts(args, ssh)), Timeout: patience, Notes: &sh,
			Resolve: func(_ context.Context, host string) ([]string, error) { return []string{host}, nil },
		},
		Name: clusterName, Automatic: true, Contexts: w.contexts(),
		Connect: func(c contexts.ClusterContext) (provision.Cluster, error) { return sh.Selector().TargetAt(c).Connect() },
	}
}

// create runs `tidal cluster create`. Its first certificates last 30 days, unless the directory has a trust record.
func (w *world) create() {
	w.t.Helper()
	w.logf("tidal cluster create")
	if _, err := provision.Create(w.t.Context(), w.installer(w.machines...)); err != nil {
		w.t.Fatalf("cluster create: %v; %s", err, contexts.HintOf(err))
	}
}

// add runs `tidal node add`.
func (w *world) add(m *machine) {
	w.t.Helper()
	w.logf("tidal node add %s", m.id)
	cl, target := w.admin()
	defer cl.Close()
	if _, err := provision.Add(w.t.Context(), cl, target, w.installer(m).Options); err != nil {
		w.t.Fatalf("node add %s: %v; %s", m.id, err, contexts.HintOf(err))
	}
}

// await repeats a check until it passes.
func (w *world) await(what string, f func() error) {
	w.t.Helper()
	for end := time.Now().Add(patience); ; w.wait(time.Second) {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			w.t.Fatalf("%s: %v", what, err)
		}
	}
}
