package pki

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"tidal/pki/certrules"
)

// maxNodes is the largest number of nodes that can get certificates in one call. It is four times
// the maximum cluster size.
const maxNodes = 200

// Plan is the desired content of a certificate directory.
type Plan struct {
	Cluster string
	Nodes   []Node
	// Clients does not have to include the client named admin, because Gen always creates it.
	Clients []Client
	// Overwrite replaces the existing keys and certificates of the plan's nodes and clients. It
	// never replaces the authority.
	Overwrite bool

	// SharedLeaf creates a single certificate with the names of all nodes. Its key can impersonate
	// any node.
	SharedLeaf bool

	// Life is the lifetime of node and client certificates. Zero means 397 days.
	Life time.Duration
}

// Node describes the certificate to issue for a node. The certificate is always valid for
// localhost, 127.0.0.1 and ::1 too.
type Node struct {
	ID     string
	Names  []string // host names and IP addresses by which it is dialled
	Within []string // additional domains for the name constraints of a new authority
}

// Client describes the certificate to issue for a client.
type Client struct {
	Name string
	Role string // one of Roles
	// NoCommonName leaves the common name out of the subject, also in all renewals. With authentication on,
	// etcd's JSON gateway refuses a certificate that has one.
	NoCommonName bool
}

// Report lists the files that a run created, changed or kept.
type Report struct {
	Cluster string   `json:"cluster"`
	Dir     string   `json:"dir"`
	Files   []Result `json:"files"`
	Notes   []string `json:"notes,omitempty"` // warnings, such as names that were normalized or are not portable
}

// Result is one certificate of a Report.
type Result struct {
	Kind     string    `json:"kind"`  // root, intermediate, bundle, node or client
	Name     string    `json:"name"`  // the node id or client name, if any
	State    string    `json:"state"` // made, renewed, removed, revoked or kept
	Path     string    `json:"path"`  // the certificate's file
	NotAfter time.Time `json:"not_after"`
	Serial   string    `json:"serial"` // hex
	Names    []string  `json:"names,omitempty"`
}

// Made returns how many certificates and bundles are new or changed.
func (r Report) Made() int {
	n := 0
	for _, f := range r.Files {
		if f.State != "kept" && f.State != string(StateRevoked) {
			n++
		}
	}
	return n
}

// Gen creates the missing files of a directory: the authority, the trust bundle, and a key and
// certificate for each node and client of the plan and for the client admin. Unless p.Overwrite is
// set, existing files are kept, so Gen is idempotent and completes an interrupted run. All
// certificates are signed and verified before the first write, so only an error of fault.Config can
// leave changes behind. Errors that the user can fix are of type *Error.
func Gen(ctx context.Context, dir string, p Plan, now time.Time) (Report, error) {
	return gen(ctx, directory{path: dir}, p, now)
}

func gen(ctx context.Context, d directory, p Plan, now time.Time) (Report, error) {
	if len(p.Nodes) == 0 {
		return Report{}, errors.Join(CheckCluster(p.Cluster),
			usage("give --wildcard '*.db.example.com', or --node a=node-a.example.com for each node", "no node is named"))
	}
	if len(p.Nodes) > maxNodes {
		return Report{}, usage("name the others in a second run", "%d nodes are named, and the limit of one run is %d", len(p.Nodes), maxNodes)
	}
	leaves, err := p.leaves(Client{Name: "admin", Role: "admin"})
	if err != nil {
		return Report{}, err
	}
	if err = makeDir(d.path); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, d, p, now)
	r.leaves = leaves
	r.scope = scope{leaves: leaves}
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle, r.prepareLeaves)
}

// leaves validates the plan and returns the certificates that it asks for. The nodes come first,
// then the clients that are passed as arguments, and then p.Clients.
func (p *Plan) leaves(always ...Client) ([]leaf, error) {
	if err := CheckCluster(p.Cluster); err != nil {
		return nil, err
	}
	life, err := leafLifeOf(p.Life)
	if err != nil {
		return nil, err
	}

	var out []leaf
	for _, n := range p.Nodes {
		if err := checkNode(n.ID); err != nil {
			return nil, err
		}
		names, err := parseNames(append(slices.Clone(n.Names), "localhost", "127.0.0.1", "::1"))
		if err != nil {
			return nil, wrapUsage("node "+n.ID, err)
		}
		out = append(out, leaf{
			id:     Identity{Cluster: p.Cluster, Node: n.ID},
			names:  names,
			within: n.Within,
			life:   life,
		})
	}

	for _, c := range append(always, p.Clients...) {
		if err := checkClient(c.Name, c.Role); err != nil {
			return nil, err
		}
		out = append(out, leaf{id: Identity{Cluster: p.Cluster, Role: c.Role, Name: c.Name}, life: life, noCommonName: c.NoCommonName})
	}

	for i, l := range out {
		if slices.ContainsFunc(out[:i], func(o leaf) bool { return o.String() == l.String() }) {
			return nil, usage("name each once", "%s is named twice", l)
		}
	}
	if p.SharedLeaf {
		return mergeNodeLeaves(p.Cluster, out), nil
	}
	return out, nil
}

// mergeNodeLeaves replaces the node leaves with a single leaf that has all their names.
func mergeNodeLeaves(cluster string, leaves []leaf) []leaf {
	all := leaf{id: Identity{Cluster: cluster, Node: AnyNode}}
	out := []leaf{all}
	for _, l := range leaves {
		if !l.isNode() {
			out = append(out, l)
			continue
		}
		all.life = l.life
		all.within = append(all.within, l.within...)
		for _, n := range l.names {
			if !slices.ContainsFunc(all.names, n.same) {
				all.names = append(all.names, n)
			}
		}
	}
	out[0] = all
	return out
}

func wrapUsage(what string, err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return fmt.Errorf("%s: %w", what, err)
	}
	return &Error{Code: e.Code, Message: what + ": " + e.Message, Hint: e.Hint, Err: err}
}

// leafLifeOf validates a requested leaf lifetime; 0 selects the default.
func leafLifeOf(life time.Duration) (time.Duration, error) {
	if life == 0 {
		return leafLife, nil
	}
	if life < minLife || life > interLife {
		return 0, usage("the default, 397 days, suits most", "a lifetime of %s is out of range: use %s to %d days", life, minLife, interLife/(24*time.Hour))
	}
	return life, nil
}

// Scope is the set of names that a new authority may sign, besides its cluster's identities,
// localhost and all addresses.
type Scope struct {
	// Allow lists the permitted domains. IP addresses and networks in it are ignored.
	Allow []string
	// Nodes lists the host names of the first nodes. Their parent domains are permitted, as in Gen.
	Nodes []string
	// AnyName permits every host name. Allow must then be empty.
	AnyName bool
}

// InitCA creates an authority and its trust bundle, without leaves. It keeps an existing authority
// of the same cluster.
func InitCA(ctx context.Context, dir, cluster string, s Scope, now time.Time) (Report, error) {
	if err := CheckCluster(cluster); err != nil {
		return Report{}, err
	}
	sc, err := s.parse()
	if err != nil {
		return Report{}, err
	}
	if err = makeDir(dir); err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, Plan{Cluster: cluster}, now)
	r.scope = sc
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle)
}

func (s Scope) parse() (scope, error) {
	if s.AnyName {
		if len(s.Allow) > 0 {
			return scope{}, usage("give one of the two", "an authority cannot allow every name and also have a list of names")
		}
		return scope{anyName: true}, nil
	}

	var out scope
	for _, a := range s.Allow {
		if _, err := netip.ParsePrefix(a); err == nil {
			continue
		}
		n, err := ParseName(a)
		if err != nil {
			return scope{}, err
		}
		if n.DNS != "" {
			out.leaves = append(out.leaves, leaf{within: []string{strings.TrimPrefix(n.DNS, "*.")}})
		}
	}

	for _, text := range s.Nodes {
		n, err := ParseName(text)
		if err != nil {
			return scope{}, err
		}
		out.leaves = append(out.leaves, leaf{names: []Name{n}})
	}
	return out, nil
}

// Issue creates the missing keys and certificates of the plan's nodes and clients. Unlike Gen, it
// creates no authority and no admin. The plan's cluster defaults to the authority's.
func Issue(ctx context.Context, dir string, p Plan, now time.Time) (Report, error) {
	var err error
	if p.Cluster, err = clusterOf(dir, p.Cluster); err != nil {
		return Report{}, err
	}
	if n := len(p.Nodes) + len(p.Clients); n == 0 || n > maxNodes {
		return Report{}, usage("", "%d certificates are asked for, and 1 to %d can be made at once", n, maxNodes)
	}
	leaves, err := p.leaves()
	if err != nil {
		return Report{}, err
	}
	r := newRun(ctx, directory{path: dir}, p, now)
	r.leaves = leaves
	return r.work(r.prepareRoot, r.prepareIntermediate, r.prepareBundle, r.prepareLeaves)
}

// clusterOf returns the name of the cluster to which the authority in dir belongs. If the argument
// asked is not empty, it must equal that name.
func clusterOf(dir, asked string) (string, error) {
	d := directory{path: dir}
	there, err := d.exists(rootCert)
	if err != nil {
		return "", err
	}
	if !there {
		return "", badFile(d.join(rootCert), "tidal certs ca init makes an authority, and tidal certs gen one with all that nodes need", "there is no authority")
	}
	certs, err := ReadCerts(d.join(rootCert))
	if err != nil {
		return "", err
	}
	cluster := certrules.SignsFor(certs[0])
	if cluster == "" {
		return "", foreignRoot(d.join(rootCert))
	}
	if asked != "" && asked != cluster {
		return "", refusal("give that cluster's name, or another --dir",
			"%s is the authority of cluster %s, and certificates of cluster %s are asked for", d.join(rootCert), cluster, asked)
	}
	return cluster, nil
}

func foreignRoot(path string) error {
	return badFile(path, "have that authority sign the requests from tidal certs csr: see docs/reference/certificates.md",
		"is a root that tidal did not create, and tidal certs signs only under its own")
}
