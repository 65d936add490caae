package provision

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// tokenLife is enough for one script on the host.
const tokenLife = 5 * time.Minute

// addition is one run of `tidal node add`.
type addition struct {
	job

	cl        Cluster
	status    api.Status
	level     uint64
	registry  api.Registry
	automatic bool
	dir       string // of the authority; automatic certificates need it only for further issuers
}

// Add sets up new nodes of a cluster, and returns when they serve. It can be repeated.
func Add(ctx context.Context, cl Cluster, t contexts.Target, o Options) (Result, error) {
	ad := &addition{job: job{Notes: o.Notes, target: t, resolve: o.Resolve}, cl: cl, dir: cmp.Or(o.Dir, authority.DirectoryOf(t))}
	if err := ad.askCluster(ctx, t); err != nil {
		return Result{}, err
	}
	if err := ad.check(ctx, o.Hosts); err != nil {
		return Result{}, err
	}

	ad.topUpIssuers(ctx, o.Hosts) // a token retires its node's issuer
	for _, h := range o.Hosts {   // in turn, which detects two names of one machine
		if err := ad.setUp(ctx, h, len(o.Hosts) > 1); err != nil {
			return Result{}, err
		}
	}

	if err := ad.awaitServing(ctx, cl, o.Hosts, o.Timeout); err != nil {
		return Result{}, err
	}

	// The new nodes serve now, so they can become issuers too.
	ad.topUpIssuers(ctx, nil)
	if err := ad.addNames(ctx, cl, o.Hosts, ad.dir, ad.automatic); err != nil {
		return Result{}, err
	}

	ad.Notef("`tidal cluster balance` shows the replicas that move to new nodes")
	return Result{Cluster: ad.status.Cluster, Automatic: ad.automatic, Nodes: o.Hosts.nodes()}, nil
}

// askCluster finds what a new node must match.
func (ad *addition) askCluster(ctx context.Context, t contexts.Target) (err error) {
	if ad.status, err = ad.cl.FreshStatus(ctx); err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	if t.CA == "" {
		return fault.WithHint(fault.WithCode(fault.Refused, errors.New("this is a plaintext cluster, which other machines cannot reach")), "`tidal cluster create` makes one with certificates")
	}

	level, err := ad.cl.Level(ctx)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	ad.level = max(level.Level, filesLevel)

	if ad.registry, err = authority.ReadRegistry(ctx, ad.cl); err != nil {
		return err
	}
	ad.automatic = ad.registry.Trust != nil
	if ad.automatic {
		return nil
	}

	if ad.dir == "" {
		return fault.WithHint(fault.Usagef("node add: the cluster's certificates are files, and --dir is missing"), "name the directory from tidal certs gen, which contains the authority")
	}
	return authority.Check(ctx, ad.cl, ad.dir)
}

// check returns an error unless all hosts can be set up. It changes nothing.
func (ad *addition) check(ctx context.Context, all Hosts) error {
	if root := ad.root(); root != nil {
		if err := all.checkPermitted(root); err != nil {
			return err
		}
	}

	names := all.dialled()
	for _, m := range ad.status.Members {
		if u, err := url.Parse(m.Address); err == nil && m.Live {
			names = append(names, u.Hostname())
		}
	}

	return onEach(all, func(h *host) error {
		if err := ad.admit(ctx, h); err != nil {
			return err
		}
		return ad.checkResolves(ctx, h, names)
	})
}

// root returns the root under which a new node gets its certificate, or nil if that is not known.
func (ad *addition) root() *x509.Certificate {
	if !ad.automatic {
		root, _ := pki.ReadCert(authority.RootFile(ad.dir)) // askCluster has read it
		return root
	}
	record, err := ad.registry.Trust.Decode()
	if err != nil {
		return nil
	}
	return authority.IssuersRoot(&record)
}

// topUpIssuers keeps two issuers besides those of the hosts that will get a token, if this machine has the authority.
func (ad *addition) topUpIssuers(ctx context.Context, all Hosts) {
	if !ad.automatic {
		return
	}

	var without []string
	for _, h := range all {
		if ad.needsToken(h) {
			without = append(without, h.id)
		}
	}

	if ad.dir != "" {
		if err := authority.TopUpIssuers(ctx, ad, ad.cl, ad.dir, without); err != nil {
			ad.Notef("warning: no issuer of certificates was added: %v", err)
		}
	}
	if all == nil {
		authority.WarnOfFewIssuers(ctx, ad, ad.cl)
	}
}

// needsToken reports whether a host lacks an automatic certificate that the cluster renews. A node that has lost its
// volume may be running, on its first files.
func (ad *addition) needsToken(h *host) bool {
	live := slices.ContainsFunc(ad.status.Members, func(m api.Member) bool { return m.Node == h.id && m.Live })
	enrolled := authority.HasEnrolled(&ad.registry, h.id)
	return ad.automatic && !live && (!h.found.inUse() || !h.found.automatic || !enrolled || slices.Contains(ad.registry.CutOff, h.id))
}

func (ad *addition) config(h *host) *config.Config {
	c := h.nodeConfig(ad.status.Cluster, tlsFiles())
	if ad.automatic {
		c.TLS = config.TLS{Dir: tlsFolder}
	}
	for _, m := range ad.status.Members {
		if m.Node != h.id && !m.Leaving {
			c.Cluster.Join = append(c.Cluster.Join, m.Address)
		}
	}
	return &c
}

// admit inspects a host, and returns an error unless that is free for its node, or has that node already.
func (ad *addition) admit(ctx context.Context, h *host) error {
	var member *api.Member
	for i, m := range ad.status.Members {
		if m.Node == h.id {
			member = &ad.status.Members[i]
		} else if m.Address == h.address() {
			return fault.WithCode(fault.Refused, fmt.Errorf("%s is the address of node %s", m.Address, m.Node))
		}
	}
	if member != nil && (member.Leaving || (member.Live && member.Address != h.address())) {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("node %s is a member, at %s", h.id, member.Address)), "choose another id; `tidal node list` shows the members")
	}

	if member == nil || !member.Live {
		if err := ad.config(h).Validate(); err != nil {
			return fault.WithCode(fault.Usage, err)
		}
	}

	if err := h.inspect(ctx); err != nil {
		return err
	}
	ad.progress(h, "has release "+h.found.release.Version)
	return ad.admitFacts(h, member)
}

func (ad *addition) admitFacts(h *host, member *api.Member) error {
	switch f := &h.found; {
	case f.inUse() && !f.isNode(ad.config(h)):
		return h.refuseOccupied()
	case member == nil && f.hasData && !f.running:
		return h.refuseEarlier("this machine has the data of an earlier node " + h.id + ", which is not a member")
	case member != nil && !f.inUse() && !member.Disk.IsZero():
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: the node is a member, and this machine does not have its data", h)),
			"if its disk is lost, run `tidal node replace "+h.id+"` first")
	}
	return h.refuseRelease(ad.level)
}

// setUp prepares and starts a node. With again, it first repeats the checks of admit, because the setup of an earlier
// host may have taken the same machine under another name.
func (ad *addition) setUp(ctx context.Context, h *host, again bool) error {
	if again {
		if err := ad.admit(ctx, h); err != nil {
			return err
		}
	}

	// A node that has run keeps its files, unless it needs a new automatic certificate.
	if h.found.inUse() && !ad.needsToken(h) {
		return ad.start(ctx, h)
	}

	if h.found.running {
		if _, err := h.run(ctx, "stop its service", "systemctl stop tidal.socket tidal.service"); err != nil {
			return err
		}
	}

	err := ad.configure(ctx, h, ad.config(h))
	switch {
	case err != nil:
	case ad.automatic:
		err = ad.enrol(ctx, h)
	default:
		err = ad.certify(ctx, h, ad.status.Cluster, ad.dir)
	}
	if err == nil {
		err = h.check(ctx)
	}
	if err != nil {
		return err
	}

	return ad.start(ctx, h)
}

// enrol has the host create its key, and get its certificate with a token.
func (ad *addition) enrol(ctx context.Context, h *host) error {
	token, err := ad.cl.CreateToken(ctx, api.TokenOrder{
		Identity: pki.Identity{Cluster: ad.status.Cluster, Node: h.id}.String(), Advertise: h.address(), Names: h.names[1:], TTL: int64(tokenLife / time.Second),
	})
	if err != nil {
		return fmt.Errorf("%s: create its token: %w", h, err)
	}
	if _, err = h.run(ctx, "get its certificate", "printf %s "+shelltext.Quote(token.Token)+" | tidal join - --config "+configFile); err != nil {
		return err
	}
	ad.progress(h, "has its key and certificate")
	return nil
}
