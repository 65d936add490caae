package provision

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// CreateOptions configure Create.
type CreateOptions struct {
	Options

	Name      string
	Allow     []string // further domains and networks for a new authority
	Automatic bool     // the certificates become automatic
	Contexts  string   // path of the operator's file
	Connect   func(contexts.ClusterContext) (Cluster, error)
}

// creation is one run of `tidal cluster create`.
type creation struct {
	job

	name      string
	hosts     Hosts
	dir       string
	allow     []string
	anyName   bool
	automatic bool
	contexts  string // path of the operator's file
	context   contexts.ClusterContext
	connect   func(contexts.ClusterContext) (Cluster, error)
}

func newCreation(o *CreateOptions) *creation {
	return &creation{
		job:  job{Notes: o.Notes, target: contexts.Target{Name: o.Name}, resolve: o.Resolve},
		name: o.Name, hosts: o.Hosts, dir: o.Dir, allow: o.Allow, automatic: o.Automatic, contexts: o.Contexts, connect: o.Connect,
	}
}

// Create sets up a cluster, and writes its context. After an interruption it continues.
func Create(ctx context.Context, o CreateOptions) (Result, error) {
	cr := newCreation(&o)
	if err := cr.chooseContext(); err != nil {
		return Result{}, err
	}

	formed, err := cr.formed(ctx)
	if err == nil && !formed {
		err = cr.setUp(ctx)
	}
	if err != nil {
		return Result{}, err
	}

	// The context is written before the wait, so the operator can reach the nodes even if they do not come to serve.
	current, err := contexts.WriteContext(cr.contexts, cr.name, cr.context)
	if err != nil {
		return Result{}, err
	}
	automatic, err := cr.complete(ctx, o.Timeout)
	if err != nil {
		return Result{}, err
	}

	cr.Notef("cluster %[1]s is ready, and context %[1]s is in %[2]s", cr.name, cr.contexts)
	if !current {
		cr.Notef("the current context is another: `tidal context use %[1]s` or --cluster %[1]s selects this one", cr.name)
	}
	cr.Notef("%s has the authority's keys: keep it private, and keep a copy", cr.dir)
	return Result{Cluster: cr.name, Automatic: automatic, Dir: cr.dir, Nodes: o.Hosts.nodes()}, nil
}

// complete waits for the nodes, and makes their certificates automatic if that is wanted. It reports whether they are.
func (cr *creation) complete(ctx context.Context, timeout time.Duration) (automatic bool, _ error) {
	cl, err := cr.connect(cr.context)
	if err != nil {
		return false, err
	}
	defer cl.Close()

	if err = cr.awaitServing(ctx, cl, cr.hosts, timeout); err != nil {
		return false, err
	}

	registry, err := authority.ReadRegistry(ctx, cl)
	automatic = registry.Trust != nil
	if err == nil && !automatic && cr.automatic {
		cr.Notef("all nodes serve")
		automatic = true
		err = authority.MakeAutomatic(ctx, cr, cl, cr.dir, authority.Conversion{Timeout: authority.FollowTimeout})
	}
	if err != nil {
		return automatic, err
	}

	return automatic, cr.addNames(ctx, cl, cr.hosts, cr.dir, automatic)
}

// chooseContext sets the directory and the context. An existing context of that name must be from an earlier run.
func (cr *creation) chooseContext() error {
	file, err := contexts.ReadContexts(cr.contexts)
	if err != nil {
		return err
	}

	old, exists := file.Clusters[cr.name]
	if cr.dir == "" && exists {
		cr.dir = authority.DirectoryOf(contexts.Target{ClusterContext: old})
	}
	if cr.dir == "" {
		cr.dir = filepath.Join(filepath.Dir(cr.contexts), cr.name)
	}
	if cr.dir, err = filepath.Abs(cr.dir); err != nil {
		return err
	}

	admin := pki.ClientFiles(cr.dir, "admin")
	cr.context = contexts.ClusterContext{CA: admin.CA, Cert: admin.Cert, Key: admin.Key}
	for _, h := range cr.hosts {
		cr.context.Endpoints = append(cr.context.Endpoints, h.address())
	}
	if !exists {
		return nil
	}

	if old.CA != admin.CA || !slices.ContainsFunc(old.Endpoints, func(e string) bool { return slices.Contains(cr.context.Endpoints, e) }) {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("context %s exists in %s, for other machines or another authority", cr.name, cr.contexts)),
			"choose another name, or run `tidal context remove "+cr.name+"`")
	}
	cr.context.ClusterID = old.ClusterID
	cr.context.KubeContext = old.KubeContext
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

// formed reports whether an earlier run has come as far as a cluster. Its machines must then be left alone: one without
// data has lost its disk, and is no new founder.
func (cr *creation) formed(ctx context.Context) (bool, error) {
	if _, err := os.Stat(cr.context.Cert); err != nil {
		return false, nil // there was no earlier run
	}
	cl, err := cr.connect(cr.context)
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
			return false, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("cluster %s exists, and has no node %s at %s", cr.name, h.id, h.address())),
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
		if err := cr.admit(h); err != nil {
			return err
		}
		return cr.checkResolves(ctx, h, cr.hosts.dialled())
	})

	if root, none := pki.ReadCert(authority.RootFile(cr.dir)); err == nil && none == nil {
		err = cr.hosts.checkPermitted(root)
	}
	if err == nil {
		err = cr.makeAuthority(ctx)
	}
	if err != nil {
		return err
	}

	// A host that has run keeps its files. Each step ends on all other hosts before the next begins: two names of one
	// machine show only once both configurations are written.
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
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: the node has run, and %s is not the authority of its %s", h, cr.dir, bundleFile)),
			"name the directory of the earlier run with --dir; if it is lost, run `tidal cluster reclaim` with these arguments")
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
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: this is also the machine of node %s", h, other)), "a machine runs one node")
	}
	return nil
}

// makeAuthority creates the authority and the admin's certificate, unless they exist.
func (cr *creation) makeAuthority(ctx context.Context) error {
	scope := pki.Scope{Allow: cr.allow}
	for _, h := range cr.hosts {
		scope.Nodes = append(scope.Nodes, h.names...)
	}
	if cr.anyName {
		scope = pki.Scope{AnyName: true}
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
