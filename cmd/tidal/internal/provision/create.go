package provision

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/certs"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/pki"
)

// CreateCommand returns `tidal cluster create`.
func CreateCommand(sh shell.App) *cli.Command {
	a := &app{App: sh}
	return &cli.Command{
		Name:      "create",
		Usage:     "set up and start a cluster on machines that have the package, over ssh",
		UsageText: "tidal cluster create NAME ID=[USER@]HOST[,NAME…] … [--dir DIR] [--files]",
		Description: "Creates an authority on this machine, and a key and a configuration on each HOST. Then it starts the nodes,\n" +
			"makes their certificates automatic, and writes the context NAME. No private key leaves its machine.\n" +
			"It needs ssh without a question, and root or sudo without a password. Nodes and clients dial HOST on port " + port + ".\n" +
			"After an interruption, run it again. It never replaces the files of a node that has run.",
		Flags: append(hostFlags(),
			&cli.StringFlag{Name: "dir", Usage: "`DIR` for the authority and the admin's certificate", DefaultText: "NAME, beside the operator's file"},
			&cli.StringSliceFlag{Name: "allow", Usage: "let a new authority also sign for this `DOMAIN` or network, for later nodes (may be repeated)"},
			&cli.BoolFlag{Name: "files", Usage: "keep certificates in files, which you renew with tidal certs renew"},
			shell.TimeoutFlag("time limit for the nodes to become ready", readyTimeout), shell.OutputFlag()),
		Action: a.create,
	}
}

// creation is one run of `tidal cluster create`.
type creation struct {
	*app

	name      string
	hosts     []*host
	dir       string
	allow     []string
	automatic bool
	contexts  string // path of the operator's file
	context   shell.ClusterContext
}

func (a *app) create(c *cli.Context) error {
	cr, err := a.newCreation(c)
	if err != nil {
		return err
	}
	ctx := c.Context
	formed, err := cr.formed(ctx)
	if err == nil && !formed {
		err = cr.setUp(ctx)
	}
	if err != nil {
		return err
	}
	current, err := shell.WriteContext(cr.contexts, cr.name, cr.context)
	if err != nil {
		return err
	}
	cl, err := cr.connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = a.awaitServing(ctx, cl, cr.hosts, shell.Timeout(c)); err != nil {
		return err
	}
	automatic, err := isAutomatic(ctx, cl)
	if err == nil && cr.automatic && !automatic {
		a.Notef("all nodes serve")
		err, automatic = certs.AutoOn(ctx, a.App, cl, cr.dir), true
	}
	if err != nil {
		return err
	}
	a.Notef("cluster %[1]s is ready, and context %[1]s is in %[2]s", cr.name, cr.contexts)
	if !current {
		a.Notef("the current context is another: `tidal context use %[1]s` or --cluster %[1]s selects this one", cr.name)
	}
	a.Notef("%s has the authority's keys: keep it private, and keep a copy", cr.dir)
	return a.printResult(result{Cluster: cr.name, Automatic: automatic, Dir: cr.dir}, cr.hosts, shell.Format(c))
}

// newCreation reads and checks the command line.
func (a *app) newCreation(c *cli.Context) (*creation, error) {
	cr := &creation{app: a, name: c.Args().First(), allow: c.StringSlice("allow"), automatic: !c.Bool("files")}
	if cr.name == "" || strings.Contains(cr.name, "=") {
		return nil, shell.WithHint(shell.Usagef("cluster create: the cluster's NAME is missing"), "usage: "+c.Command.UsageText)
	}
	err := pki.CheckCluster(cr.name)
	if err != nil {
		return nil, err
	}
	if cr.hosts, err = hostsOf(c, c.Args().Tail()); err != nil {
		return nil, err
	}
	if len(cr.hosts) > config.MaxMembers {
		return nil, shell.WithHint(shell.Usagef("cluster create: %d nodes are named, and a cluster has at most %d founders", len(cr.hosts), config.MaxMembers), "`tidal node add` adds the others")
	}
	for _, text := range cr.allow { // the authority is created only after the machines have answered
		if _, notNetwork := netip.ParsePrefix(text); notNetwork != nil {
			if _, err = pki.ParseName(text); err != nil {
				return nil, err
			}
		}
	}
	if cr.contexts, err = a.ContextsPath(); err != nil {
		return nil, err
	}
	if cr.dir, err = dirOf(c); err != nil {
		return nil, err
	}
	return cr, cr.chooseContext()
}

// chooseContext sets the directory and the context. An existing context of that name must be from an earlier run.
func (cr *creation) chooseContext() error {
	file, err := shell.ReadContexts(cr.contexts)
	if err != nil {
		return err
	}
	old, exists := file.Clusters[cr.name]
	if cr.dir == "" && exists {
		cr.dir = certs.AuthorityOf(shell.Target{ClusterContext: old})
	}
	if cr.dir == "" {
		cr.dir = filepath.Join(filepath.Dir(cr.contexts), cr.name)
	}
	if cr.dir, err = filepath.Abs(cr.dir); err != nil {
		return err
	}
	admin := pki.ClientFiles(cr.dir, "admin")
	cr.context = shell.ClusterContext{CA: admin.CA, Cert: admin.Cert, Key: admin.Key}
	for _, h := range cr.hosts {
		cr.context.Endpoints = append(cr.context.Endpoints, h.address())
	}
	if !exists {
		return nil
	}
	if old.CA != admin.CA || !slices.ContainsFunc(old.Endpoints, func(e string) bool { return slices.Contains(cr.context.Endpoints, e) }) {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("context %s exists in %s, for other machines or another authority", cr.name, cr.contexts)),
			"choose another name, or run `tidal context delete "+cr.name+"`")
	}
	cr.context.ClusterID, cr.context.KubeContext = old.ClusterID, old.KubeContext
	return nil
}

func (cr *creation) config(h *host) *config.Config {
	c := h.nodeConfig(cr.name, tlsFiles())
	if cr.automatic {
		c.TLS.Dir = tlsFolder
	}
	c.Cluster.Members = map[string]string{}
	for _, founder := range cr.hosts {
		c.Cluster.Members[founder.id] = founder.address()
	}
	return &c
}

func (cr *creation) connect() (*client.Client, error) {
	return shell.Target{ClusterContext: cr.context}.Connect()
}

// formed reports whether an earlier run has come as far as a cluster. Its machines must then be left alone: one without
// data has lost its disk, and is no new founder.
func (cr *creation) formed(ctx context.Context) (bool, error) {
	if _, err := os.Stat(cr.context.Cert); err != nil {
		return false, nil // there was no earlier run
	}
	cl, err := cr.connect()
	if err != nil {
		return false, err
	}
	defer cl.Close()
	s, err := cl.Status(ctx)
	if err != nil || s.ClusterID.IsZero() {
		return false, ctx.Err() // the machines tell more
	}
	for _, h := range cr.hosts {
		if !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == h.id && m.Address == h.address() }) {
			return false, shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("cluster %s exists, and has no node %s at %s", cr.name, h.id, h.address())),
				"`tidal node add "+h.id+"="+h.names[0]+"` adds a node")
		}
	}
	cr.Notef("cluster %s has formed before: its machines are left as they are", cr.name)
	return true, nil
}

// setUp prepares and starts the nodes. It changes nothing until all hosts have passed their checks, and starts no node
// until all could start.
func (cr *creation) setUp(ctx context.Context) error {
	err := onEach(cr.hosts, func(h *host) error {
		if err := h.inspect(ctx); err != nil {
			return err
		}
		cr.progress(h, "has release "+h.found.release.Version)
		return cr.admit(h)
	})
	if err == nil {
		err = cr.makeAuthority(ctx)
	}
	if err != nil {
		return err
	}
	fresh := slices.DeleteFunc(slices.Clone(cr.hosts), func(h *host) bool { return h.found.inUse() })
	for _, step := range []func(*host) error{
		func(h *host) error { return cr.configure(ctx, h, cr.config(h)) },
		func(h *host) error { return cr.refuseShared(ctx, h) },
		func(h *host) error { return cr.certify(ctx, h, cr.name, cr.dir) },
		func(h *host) error { return h.check(ctx) },
	} {
		if err = onEach(fresh, step); err != nil {
			return err
		}
	}
	return onEach(cr.hosts, func(h *host) error { return cr.start(ctx, h) })
}

// admit returns an error unless a host is free, or has the node of an earlier run.
func (cr *creation) admit(h *host) error {
	level := uint64(filesLevel)
	if cr.automatic {
		level = automaticLevel
	}
	switch f := &h.found; {
	case f.inUse() && !f.isFounder(cr.config(h)):
		return h.refuseOccupied()
	case f.inUse() && !cr.hasAuthorityOf(h):
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("%s: the node has run, and %s is not the authority of its %s", h, cr.dir, bundleFile)),
			"name the directory of the earlier run with --dir")
	case !f.inUse() && f.automatic:
		return h.refuseEarlier("an earlier node has left its certificate in " + tlsFolder)
	}
	return h.refuseRelease(level)
}

// hasAuthorityOf reports whether the directory has, or had before a rotation, a root that a host trusts.
func (cr *creation) hasAuthorityOf(h *host) bool {
	folders, _ := os.ReadDir(cr.dir) // without the directory there is no authority
	return slices.ContainsFunc(folders, func(folder os.DirEntry) bool {
		root, err := pki.PublicPEM(filepath.Join(cr.dir, folder.Name(), "root.crt"))
		return err == nil && strings.Contains(h.found.bundle, strings.TrimSpace(string(root)))
	})
}

// refuseShared detects two names of one machine, which has then got two configurations.
func (cr *creation) refuseShared(ctx context.Context, h *host) error {
	if err := h.inspect(ctx); err != nil {
		return err
	}
	if other := h.found.config.Node.ID; other != h.id && other != "" {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("%s: this is also the machine of node %s", h, other)), "a machine runs one node")
	}
	return nil
}

// makeAuthority creates the authority and the admin's certificate, unless they exist.
func (cr *creation) makeAuthority(ctx context.Context) error {
	scope := pki.Scope{Allow: cr.allow}
	for _, h := range cr.hosts {
		scope.Nodes = append(scope.Nodes, h.names...)
	}
	made, err := pki.InitCA(ctx, cr.dir, cr.name, scope, time.Now())
	if err == nil {
		_, err = pki.Issue(ctx, cr.dir, pki.Plan{Clients: []pki.Client{{Name: "admin", Role: "admin"}}}, time.Now())
	}
	if err != nil {
		return err
	}
	if made.Made() == 0 {
		cr.Notef("the authority in %s is kept", cr.dir)
	} else {
		cr.Notef("a new authority is in %s", cr.dir)
	}
	return nil
}
