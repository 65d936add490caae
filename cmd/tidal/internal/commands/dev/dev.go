package dev

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

const (
	contextName = "dev"    // name of the context, and of the cluster
	sampleTable = "sample" // created with a few rows
	etcdTable   = "etcd"   // the keyspace of etcd's clients

	readyTimeout = 60 * time.Second
	stopTimeout  = 60 * time.Second
)

// Command returns `tidal dev`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	dir := &cli.StringFlag{Name: "dir", Usage: "`DIR` for certificates, data and logs; created if missing"}
	return &cli.Command{
		Name:      "dev",
		Usage:     "run a cluster on this machine to try things out",
		UsageText: "tidal dev --dir DIR [--nodes 3] [--detach]\ntidal dev status --dir DIR\ntidal dev stop --dir DIR",
		Description: "Creates certificates, starts a process for each node, and creates the tables sample and etcd and the\n" +
			"context dev. A second run on the same DIR restarts the cluster with its data. Without --detach, the nodes\n" +
			"run until Ctrl-C.",
		Flags: []cli.Flag{
			dir,
			&cli.IntFlag{Name: "nodes", Usage: "run `N` nodes, 1 to 5", Value: 3},
			&cli.BoolFlag{Name: "detach", Usage: "return when the cluster is ready, and leave it running"},
		},
		Action: a.dev,
		Subcommands: []*cli.Command{{
			Name:        "status",
			Usage:       "print the address, process and log of each node, and start nothing",
			UsageText:   "tidal dev status --dir DIR",
			Description: "The exit code is 10 if a node is stopped.",
			Flags:       []cli.Flag{dir, console.OutputFlag()},
			Action:      a.status,
		}, {
			Name:      "stop",
			Usage:     "stop the cluster gracefully and keep its data",
			UsageText: "tidal dev stop --dir DIR",
			Flags:     []cli.Flag{dir},
			Action:    a.stop,
		}},
	}
}

// devDir returns the absolute form of --dir.
func devDir(c *cli.Context) (string, error) {
	if _, err := console.Args(c); err != nil {
		return "", err
	}
	if c.String("dir") == "" {
		return "", fault.WithHint(fault.Usagef("%s: --dir is missing", c.Command.HelpName), "name a folder for its data, as in --dir ./dev")
	}
	return filepath.Abs(c.String("dir"))
}

func (a *app) dev(c *cli.Context) (err error) {
	dir, err := devDir(c)
	if err != nil {
		return err
	}
	want := 0
	if c.IsSet("nodes") {
		want = c.Int("nodes")
		if want < config.MinMembers || want > config.MaxMembers {
			return fault.Usagef("dev: --nodes %d: want %d to %d", want, config.MinMembers, config.MaxMembers)
		}
	}
	f, err := openFleet(dir, want, c.Int("nodes"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.close()) }()

	f.markRemovedNodes()
	return a.run(c.Context, f, c.Bool("detach"))
}

// run runs the cluster until Ctrl-C, or, detached, until it is ready.
func (a *app) run(ctx context.Context, f *fleet, detach bool) error {
	if err := f.awaitStops(ctx); err != nil {
		return err
	}
	if len(f.stoppedMembers()) == 0 {
		a.Notef("the cluster in %s already runs; `tidal dev stop --dir %s` stops it", f.dir, f.dir)
		return a.printFleet(f)
	}
	err := a.start(ctx, f)
	if err != nil || detach {
		return err
	}
	a.Notef("\nCtrl-C stops the nodes; their data stays in %s", f.dir)
	return a.supervise(ctx, f)
}

// start brings the cluster up. If that fails, the nodes that it started are
// stopped again.
func (a *app) start(ctx context.Context, f *fleet) error {
	if err := f.prepare(ctx); err != nil {
		return err
	}
	a.Notef("starting %s in %s", plural.Count(len(f.stoppedMembers()), "node"), f.dir)
	err := f.start(ctx)
	if err == nil {
		err = a.setUp(ctx, f)
	}
	if err != nil {
		// Stop the nodes even after an interrupt.
		return errors.Join(err, f.stop(context.WithoutCancel(ctx)))
	}
	return nil
}

// setUp waits for the nodes, creates the tables and the context, and prints the first steps.
func (a *app) setUp(ctx context.Context, f *fleet) error {
	to := contexts.Target{ClusterContext: f.context()}
	cl, err := to.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = f.waitReady(ctx, cl); err != nil {
		return err
	}
	if err = fillSample(ctx, cl); err != nil {
		return fmt.Errorf("make table %s: %w", sampleTable, err)
	}
	etcdAdvice, err := createEtcdTable(ctx, cl, f.context())
	if err != nil {
		return fmt.Errorf("make table %s: %w", etcdTable, err)
	}
	path, err := a.Selector().ContextsPath()
	if err != nil {
		return err
	}
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return err
	}
	name := freeContext(file, f.context())
	current, err := contexts.WriteContext(path, name, f.context())
	if err != nil {
		return err
	}
	if err := a.printFleet(f); err != nil {
		return err
	}
	pick := ""
	if fromEnv, _ := a.Env("TIDAL_CLUSTER"); fromEnv != name && (fromEnv != "" || !current) {
		pick = " --cluster " + name
	}
	if pick != "" {
		a.Notef("warning: commands without%s go to another cluster; `export TIDAL_CLUSTER=%s` selects this one", pick, name)
	}
	a.Notef("table %s is there, and context %s in %s. Try:", sampleTable, name, path)
	a.Notef("  tidal tables list%s\n  tidal rows get %s hello%s\n  tidal status%s", pick, sampleTable, pick, pick)
	a.Notef("%s", etcdAdvice)
	return nil
}

// createEtcdTable creates the table of etcd's clients, and returns advice on its use. The directory of an earlier release
// may have a lower feature level, or a table of that name without history.
func createEtcdTable(ctx context.Context, cl *client.Client, c contexts.ClusterContext) (advice string, _ error) {
	t, err := cl.Table(ctx, etcdTable)
	if api.CodeOf(err) == api.CodeTableNotFound {
		t, _, err = cl.PutTable(ctx, etcdTable, api.TableSettings{})
	}
	switch refusal, answered := errors.AsType[*api.Error](err); {
	case answered && refusal.Outcome() == api.OutcomeDone:
		return "etcd's clients have no table: " + refusal.Error(), nil
	case err != nil:
		return "", err
	case t.History == "":
		return fmt.Sprintf("table %s serves etcd's clients after `tidal tables history %[1]s 1h`, which cannot be undone", etcdTable), nil
	}
	return fmt.Sprintf("table %s serves etcd's clients:\n  etcdctl --endpoints %s --cacert %s --cert %s --key %s put hello world",
		etcdTable, strings.Join(c.Endpoints, ","), shelltext.Quote(c.CA), shelltext.Quote(c.Cert), shelltext.Quote(c.Key)), nil
}

// fillSample creates and fills the sample table. An existing table is left alone, since it may
// hold the user's rows.
func fillSample(ctx context.Context, cl *client.Client) error {
	_, created, err := cl.PutTable(ctx, sampleTable, api.TableSettings{})
	if err != nil || !created {
		return err
	}
	for _, row := range []struct{ key, value string }{
		{"hello", "world"},
		{"planet/earth", "third from the sun"},
		{"planet/mars", "fourth from the sun"},
	} {
		if _, err := cl.Put(ctx, sampleTable, row.key, []byte(row.value), client.WriteOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// supervise reports exits of nodes until none is left, and stops all nodes on an interrupt.
func (a *app) supervise(ctx context.Context, f *fleet) error {
	for len(f.running) > 0 {
		select {
		case end := <-f.ended:
			delete(f.running, end.node.ID)
			a.Notef("%s", end.text())
		case <-ctx.Done():
			a.Notef("stopping the nodes")
			return f.stop(context.WithoutCancel(ctx))
		}
	}
	return nil
}

func (a *app) stop(c *cli.Context) error {
	dir, err := devDir(c)
	if err != nil {
		return err
	}
	f, err := readFleet(dir)
	if err != nil {
		return err
	}
	n := len(f.runningPIDs())
	if n == 0 {
		a.Notef("nothing runs in %s", dir)
		return nil
	}
	if err := f.stop(c.Context); err != nil {
		return err
	}
	a.Notef("stopped %s in %s; `tidal dev --dir %s` starts the cluster again", plural.Count(n, "node"), dir, dir)
	return nil
}

// printFleet writes the nodes to stdout.
func (a *app) printFleet(f *fleet) error {
	var rows [][]string
	for _, n := range f.members() {
		rows = append(rows, []string{n.ID, n.url(), strconv.Itoa(n.PID), f.logPath(n)})
	}
	return a.WriteTable([]string{"NODE", "URL", "PID", "LOG"}, rows)
}

// freeContext returns the cluster's existing context name, or the first of dev, dev-2, dev-3 and so on
// that is unused or belongs to a cluster whose directory was deleted.
func freeContext(file contexts.Contexts, mine contexts.ClusterContext) string {
	for name, c := range file.Clusters {
		if c.CA == mine.CA && strings.HasPrefix(name, contextName) {
			return name
		}
	}
	name := contextName
	for n := 2; ; n++ {
		if c, taken := file.Clusters[name]; !taken || abandoned(&c) {
			return name
		}
		name = fmt.Sprintf("%s-%d", contextName, n)
	}
}

// abandoned reports whether `tidal dev` wrote a context, for a directory that is gone.
func abandoned(c *contexts.ClusterContext) bool {
	was := (&fleet{dir: filepath.Dir(filepath.Dir(c.CA))}).context()
	remote := slices.ContainsFunc(c.Endpoints, func(e string) bool { return !strings.HasPrefix(e, "https://127.0.0.1:") })
	_, err := os.Stat(c.CA)
	return c.CA == was.CA && c.Key == was.Key && !remote && c.ClusterID == "" && errors.Is(err, fs.ErrNotExist)
}

// nodeOut is a node in the output of status.
type nodeOut struct {
	Node  string `json:"node"`
	URL   string `json:"url"`
	PID   int    `json:"pid,omitempty"` // absent if the node is stopped
	State string `json:"state"`         // running, stopped or removed
	Log   string `json:"log"`
}

func (a *app) status(c *cli.Context) error {
	dir, err := devDir(c)
	if err != nil {
		return err
	}
	f, err := readFleet(dir)
	if err != nil {
		return err
	}
	f.markRemovedNodes()

	var nodes []nodeOut
	var rows [][]string
	var stopped []string
	for _, n := range f.state.Nodes {
		out := nodeOut{Node: n.ID, URL: n.url(), State: "stopped", Log: f.logPath(n)}
		pid := "-"
		switch {
		case f.runs(n):
			out.State = "running"
			out.PID = n.PID
			pid = strconv.Itoa(n.PID)
		case n.isRemoved:
			out.State = "removed"
		default:
			stopped = append(stopped, n.ID)
		}
		nodes = append(nodes, out)
		rows = append(rows, []string{out.Node, out.URL, pid, out.State, out.Log})
	}
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(map[string][]nodeOut{"nodes": nodes})
	} else {
		err = a.WriteTable([]string{"NODE", "URL", "PID", "STATE", "LOG"}, rows)
	}
	if err != nil || len(stopped) == 0 {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Degraded, fmt.Errorf("not every node runs: %s stopped", strings.Join(stopped, ", "))),
		"`tidal dev --dir "+dir+" --detach` starts the missing nodes")
}
