package certs

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// renewOptions holds the flags of `certs renew`.
type renewOptions struct {
	all        bool
	rekey      bool
	force      bool
	dryRun     bool
	noDelivery bool
}

func (opts *renewOptions) renewal(c *cli.Context) (pki.Renewal, error) {
	life, err := lifeOf(c)
	return pki.Renewal{What: renewedNames(c.Args().Slice()), All: opts.all, Rekey: opts.rekey, Life: life}, err
}

func (a *app) renewCommand() *cli.Command {
	opts := &renewOptions{}
	return &cli.Command{
		Name:      "renew",
		Usage:     "renew certificates that are due or named, and deliver them to the nodes",
		UsageText: "tidal certs renew [CLIENT | node/ID | ca …] [--dir DIR] [--all] [--rekey] [--dry-run] [--no-delivery] [--cluster NAME]",
		Description: "A certificate is due if less than a third of its lifetime is left, or if it has expired. Names and\n" +
			"lifetimes stay. Without --rekey the private key stays too, and need not be in DIR. A revoked key gets no\n" +
			"certificate. The argument ca renews the intermediate authority.\n" +
			"The nodes get their certificates and the bundle through the API, and load them without a restart. The cluster is\n" +
			"the one whose context uses the authority in DIR, unless you name it. The command fails if a node lacks its files.\n" +
			"Only DIR changes if no context uses it, if you name only clients, or if you name nodes with --rekey, because\n" +
			"keys are never sent. The command then prints the steps that remain.\n" +
			"For another system, it installs the files as its recipe says, reloads or restarts each node, and checks what it serves.\n" +
			"If the recipe has tls.sign, that command signs under your own authority, and each certificate gets a new key\n" +
			"unless tls.keep_key is set.",
		Flags: append(console.ConnectFlags(),
			authorityFlag(),
			&cli.BoolFlag{
				Name:        "all",
				Usage:       "renew the certificates of all nodes and clients, due or not",
				Destination: &opts.all,
			},
			&cli.BoolFlag{Name: "rekey", Usage: "also create new private keys", Destination: &opts.rekey},
			&cli.BoolFlag{
				Name:        flagForce,
				Usage:       "deliver the bundle even if it lacks a root that a node trusts; with tls.sign, accept changes such as a further name",
				Destination: &opts.force,
			},
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would be renewed, try the logins, and change nothing", Destination: &opts.dryRun},
			&cli.BoolFlag{Name: "no-delivery", Usage: "only write the files in DIR; the nodes expire unless you copy them", Destination: &opts.noDelivery},
			lifeFlag("that of the old ones"), console.OutputFlag()),
		Action: func(c *cli.Context) error { return a.renew(c, opts) },
	}
}

// renew selects the cluster that gets the renewed certificates.
func (a *app) renew(c *cli.Context, opts *renewOptions) error {
	renewal, err := opts.renewal(c)
	if err != nil {
		return err
	}
	r := &renewalJob{app: a, opts: opts, renewal: renewal}

	switch {
	case opts.noDelivery:
		return a.inAuthority(r.onlyInFolder)(c)
	case namesCluster(c) || a.currentContextHasNoFolder(c):
		return a.bySystem(a.inClusterDir(r.forNamedCluster), r.forOtherSystem)(c)
	}
	return a.inClusterDir(r.forClusterOfFolder)(c)
}

// currentContextHasNoFolder reports whether the current context is another system without an authority of tidal's.
func (a *app) currentContextHasNoFolder(c *cli.Context) bool {
	t, err := a.Target(c)
	return err == nil && t.IsGeneric() && !c.IsSet(flagDir) && authority.DirectoryOf(t) == ""
}

// namesCluster reports whether the command line selects a cluster, for commands that also work
// without one.
func namesCluster(c *cli.Context) bool {
	return c.IsSet(flagCluster) || c.IsSet(flagEndpoint) || c.IsSet(flagCA) || c.IsSet(flagCert) || c.IsSet(flagKey)
}

// renewalJob is one run of `certs renew`.
type renewalJob struct {
	*app

	opts    *renewOptions
	renewal pki.Renewal
}

func (r *renewalJob) forOtherSystem(o *otherSystem, c *cli.Context) error {
	return o.renewAndDeliver(c, r.renewal, r.opts)
}

func (r *renewalJob) renewFiles(c *cli.Context, dir string) (pki.Report, error) {
	report, err := pki.Renew(c.Context, dir, r.renewal, time.Now())
	if err != nil {
		return report, enrolledHint(err, dir)
	}
	return report, nil
}

// onlyInFolder renews the files, and prints the steps that remain.
func (r *renewalJob) onlyInFolder(c *cli.Context, dir string) error {
	if r.opts.force {
		return fault.WithHint(fault.Usagef("certs renew: --force concerns the delivery, and nothing is delivered"), "omit it, or add --cluster NAME")
	}
	if r.opts.dryRun {
		return r.previewRenewalInDir(c, r.renewal, dir)
	}

	report, err := r.renewFiles(c, dir)
	if err != nil {
		return err
	}
	_, err = r.reportWritten(c, report)
	return err
}

// forNamedCluster signs nothing until the cluster has confirmed that dir has its authority.
func (r *renewalJob) forNamedCluster(c *cli.Context, dir string) error {
	target, err := r.Target(c)
	if err != nil {
		return err
	}
	if r.opts.dryRun {
		return r.previewDelivery(c, target, dir)
	}

	cl, err := r.connectWithAuthority(c, target, dir)
	if err != nil {
		return err
	}
	defer cl.Close()

	report, err := r.renewFiles(c, dir)
	if err != nil {
		return err
	}
	deliveryErr := r.deliverToMembers(c, r.opts, cl, dir)
	_, err = r.reportWritten(c, report)
	return cmp.Or(deliveryErr, err)
}

// forClusterOfFolder delivers to the cluster whose context uses the authority in dir.
func (r *renewalJob) forClusterOfFolder(c *cli.Context, dir string) error {
	target := r.clusterOf(c, dir)
	switch {
	case !r.hasFilesToDeliver(target, dir):
		return r.inAuthority(r.onlyInFolder)(c)
	case target.IsGeneric():
		return r.runOnOtherSystem(c, target, r.forOtherSystem)
	case r.opts.dryRun:
		return r.previewDelivery(c, target, dir)
	}

	// The files come first, because the certificate of this command may be among the expired ones.
	report, err := r.renewFiles(c, dir)
	if err != nil {
		return err
	}
	cl, deliveryErr := r.connectWithAuthority(c, target, dir)
	if deliveryErr == nil {
		defer cl.Close()
		deliveryErr = r.deliverToMembers(c, r.opts, cl, dir)
	}
	_, err = r.reportWritten(c, report)
	return cmp.Or(deliveryErr, err)
}

// hasFilesToDeliver reports whether target uses the authority in dir, and tidal can deliver what the renewal selects.
func (r *renewalJob) hasFilesToDeliver(target contexts.Target, dir string) bool {
	root, err := pki.ReadCert(authority.RootFile(dir))
	if err != nil || !trusts(target, root) || authority.IsAutomatic(dir) {
		return false
	}
	if target.TLS != nil && target.TLS.Sign != nil {
		return false // Another authority signs for this cluster.
	}

	isDelivered := func(name string) bool {
		if clientName, isClient := strings.CutPrefix(name, "client/"); isClient && target.TLS != nil {
			_, isInRecipe := target.TLS.Clients[clientName]
			return isInRecipe
		}
		// The API of a tidal node takes no key, so the operator copies that.
		return strings.HasPrefix(name, "node/") && (target.IsGeneric() || !r.renewal.Rekey)
	}
	return len(r.renewal.What) == 0 || slices.ContainsFunc(r.renewal.What, isDelivered)
}

// connectWithAuthority returns a client for a cluster that uses the authority in dir. The caller closes it.
func (a *app) connectWithAuthority(c *cli.Context, target contexts.Target, dir string) (*client.Client, error) {
	cl, err := target.ConnectWith(client.Options{Slow: a.NoteSlow})
	if err != nil {
		return nil, offlineHint(err)
	}
	a.Notef("cluster %s", target)

	if err = authority.Check(c.Context, cl, dir); err != nil {
		cl.Close()
		return nil, offlineHint(err)
	}
	return cl, nil
}

func (a *app) deliverToMembers(c *cli.Context, opts *renewOptions, cl authority.Cluster, dir string) error {
	registry, err := authority.ReadRegistry(c.Context, cl)
	if err != nil {
		return err
	}
	if registry.Trust != nil {
		// The certificates are automatic. The nodes renew them by themselves, so
		// nothing has to be delivered.
		return nil
	}
	return authority.Courier{Cluster: cl, Dir: dir}.DeliverAll(c.Context, a, func(string) bool { return opts.force })
}

// enrolledHint adds a hint about `certs enrol` to an error of pki.Renew, if the user may have tried
// to renew an application's automatic certificate.
func enrolledHint(err error, dir string) error {
	_, ownErr := os.Stat(filepath.Join(dir, "tls.crt"))
	if ownErr == nil || (authority.IsAutomatic(dir) && fault.CodeOf(err) == fault.Usage) {
		return fault.WithHint(err, "an enrolled application renews its certificate on its own machine: `tidal certs enrol --dir DIR`")
	}
	return err
}

// offlineHint adds a hint to copy the files by hand, if the error may come from an expired
// certificate.
func offlineHint(err error) error {
	if contexts.Expired(err) {
		return fault.WithHint(err, "renew with --no-delivery, and copy the files to the nodes whose certificates have expired")
	}
	return err
}

// renewedNames converts the arguments to the form that pki.Renewal expects. For example, "app"
// becomes "client/app".
func renewedNames(args []string) []string {
	var names []string
	for _, name := range args {
		if name != "ca" && !strings.Contains(name, "/") {
			name = "client/" + name
		}
		names = append(names, name)
	}
	return names
}
