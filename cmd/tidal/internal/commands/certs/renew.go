package certs

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/renewal"
	"tidal/roll/certs/standing"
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
	life, err := lifeOf(c)
	if err != nil {
		return err
	}
	wanted := pki.Renewal{What: renewal.Names(c.Args().Slice()), All: opts.all, Rekey: opts.rekey, Life: life}
	r := &renewalRun{app: a, opts: opts, job: renewal.Job{Renewal: wanted, Force: opts.force, Notes: a, Slow: a.NoteSlow}}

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

// renewalRun is one run of `certs renew`.
type renewalRun struct {
	*app

	opts *renewOptions
	job  renewal.Job
}

func (r *renewalRun) forOtherSystem(o *otherSystem, c *cli.Context) error {
	return o.renewAndDeliver(c, r.job.Renewal, r.opts)
}

// onlyInFolder renews the files, and prints the steps that remain.
func (r *renewalRun) onlyInFolder(c *cli.Context, dir string) error {
	if r.opts.force {
		return fault.WithHint(fault.Usagef("certs renew: --force concerns the delivery, and nothing is delivered"), "omit it, or add --cluster NAME")
	}
	if r.opts.dryRun {
		return r.preview(c, dir)
	}

	report, err := r.job.RenewFiles(c.Context, dir)
	if err != nil {
		return err
	}
	_, err = r.reportWritten(c, report)
	return err
}

// forNamedCluster delivers to the cluster that the command line selects.
func (r *renewalRun) forNamedCluster(c *cli.Context, dir string) error {
	target, err := r.Target(c)
	if err != nil {
		return err
	}
	if r.opts.dryRun {
		return r.previewDelivery(c, target, dir)
	}

	outcome, err := r.job.CheckThenRenew(c.Context, target, dir)
	if err != nil {
		return err
	}
	_, err = r.reportWritten(c, outcome.Report)
	return cmp.Or(outcome.DeliveryErr, err)
}

// forClusterOfFolder delivers to the cluster whose context uses the authority in dir.
func (r *renewalRun) forClusterOfFolder(c *cli.Context, dir string) error {
	target := r.clusters(c).Of(dir)
	switch {
	case !r.job.HasFilesToDeliver(target, dir):
		return r.inAuthority(r.onlyInFolder)(c)
	case target.IsGeneric():
		return r.runOnOtherSystem(c, target, r.forOtherSystem)
	case r.opts.dryRun:
		return r.previewDelivery(c, target, dir)
	}

	outcome, err := r.job.RenewThenCheck(c.Context, target, dir)
	if err != nil {
		return err
	}
	_, err = r.reportWritten(c, outcome.Report)
	return cmp.Or(outcome.DeliveryErr, err)
}

// previewDelivery implements `certs renew --dry-run` for a tidal cluster.
func (r *renewalRun) previewDelivery(c *cli.Context, target contexts.Target, dir string) error {
	if err := r.preview(c, dir); err != nil {
		return err
	}
	cl, err := r.job.Connect(c.Context, target, dir)
	if err != nil {
		return err
	}
	cl.Close()
	return nil
}

// preview implements `certs renew --dry-run` for a folder.
func (r *renewalRun) preview(c *cli.Context, dir string) error {
	plan, err := r.job.Preview(dir)
	if err != nil {
		return err
	}
	return r.printPlanned(c, plan)
}

// previewRenewal implements `certs renew --dry-run` for another system.
func (o *otherSystem) previewRenewal(c *cli.Context, wanted pki.Renewal) error {
	plan, err := o.system.PreviewRenewal(c.Context, wanted)
	if plan == nil {
		return err
	}
	return cmp.Or(o.printPlanned(c, plan), err)
}

func (a *app) printPlanned(c *cli.Context, plan []delivery.Planned) error {
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(map[string][]delivery.Planned{"certificates": plan})
	}

	var rows [][]string
	for _, planned := range plan {
		expires := "-"
		if !planned.NotAfter.IsZero() {
			expires = planned.NotAfter.Format(time.DateOnly)
		}
		rows = append(rows, []string{planned.Name, planned.Action, expires, planned.Path})
	}
	err := a.WriteTable([]string{"NAME", "ACTION", "EXPIRES", "WHERE"}, rows)
	a.Notef("this was a dry run: nothing was signed or copied")
	return err
}

func (a *app) reloadCommand() *cli.Command {
	return &cli.Command{
		Name:      "reload",
		Usage:     "make nodes reload their certificate files, and show the certificates in use",
		UsageText: "tidal certs reload [NODE …] [--cluster NAME]",
		Description: "Without NODE, reloads all nodes. Nodes also reload every few seconds and on SIGHUP. A node with unusable\n" +
			"files keeps its previous certificates; the command then prints the cause and exits with code 1.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.reload,
	}
}

func (a *app) reload(c *cli.Context) error {
	names := c.Args().Slice()
	for _, name := range names {
		if err := api.CheckNode(name); err != nil {
			return fault.WithCode(fault.Usage, err)
		}
	}

	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	all, wrong, err := authority.Reload(c.Context, cl, names)
	if err != nil {
		return err
	}

	if err = a.printReloaded(all, console.Format(c)); err != nil {
		return err
	}
	if len(wrong) == 0 && !c.Args().Present() {
		a.clusters(c).NoteSelected(c.Context, (*standing.Standing).NoteBacklog)
	}
	if len(wrong) > 0 {
		return fault.WithHint(fault.WithCode(fault.Failed, errors.New(strings.Join(wrong, "\n"))),
			"a node with unusable files keeps its previous certificate; each running node reads its files again every few seconds")
	}
	return nil
}

func (a *app) printReloaded(all []authority.Reloaded, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(struct {
			Nodes []authority.Reloaded `json:"nodes"`
		}{all})
	}
	var rows [][]string
	for _, r := range all {
		row := []string{r.Node, "-", "-", "-", "no answer"}
		if c := r.Certificates; c != nil {
			state := "in use since " + c.Since.Format(time.RFC3339)
			if c.Problem != "" {
				state = "not taken: the old ones stay in use"
			}
			row = []string{r.Node, pki.ShortSerial(c.Serial), c.NotAfter.Format(time.DateOnly), strconv.Itoa(len(c.Roots)), state}
		}
		rows = append(rows, row)
	}
	return a.WriteTable([]string{"NODE", "SERIAL", "EXPIRES", "ROOTS", "FILES"}, rows)
}
