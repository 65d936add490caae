package renewal

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
)

// Job renews the certificates in a directory of tidal's authority, and delivers them to the nodes of a tidal cluster.
type Job struct {
	pki.Renewal

	Force bool // The bundle is delivered even if it lacks a root that a node trusts.
	Notes phrase.Notes
	Slow  func(reason string) // It is told of a slow request.
}

// Outcome is the result of a renewal whose files are written.
type Outcome struct {
	Report      pki.Report
	DeliveryErr error // the reason why a node lacks its files, or nil
}

// CheckThenRenew is for a cluster that the operator has named. It signs nothing until the cluster has confirmed that dir
// has its authority.
func (j *Job) CheckThenRenew(ctx context.Context, target contexts.Target, dir string) (Outcome, error) {
	cl, err := j.Connect(ctx, target, dir)
	if err != nil {
		return Outcome{}, err
	}
	defer cl.Close()

	report, err := j.RenewFiles(ctx, dir)
	if err != nil {
		return Outcome{}, err
	}
	return Outcome{report, j.deliver(ctx, cl, dir)}, nil
}

// RenewThenCheck is for the cluster whose context uses the authority in dir. The files come first, because the
// certificate with which it connects may be among the expired ones.
func (j *Job) RenewThenCheck(ctx context.Context, target contexts.Target, dir string) (Outcome, error) {
	report, err := j.RenewFiles(ctx, dir)
	if err != nil {
		return Outcome{}, err
	}

	outcome := Outcome{Report: report}
	var cl *client.Client
	if cl, outcome.DeliveryErr = j.Connect(ctx, target, dir); outcome.DeliveryErr == nil {
		defer cl.Close()
		outcome.DeliveryErr = j.deliver(ctx, cl, dir)
	}
	return outcome, nil
}

// Names converts the arguments to the form that pki.Renewal expects. For example, "app"
// becomes "client/app".
func Names(args []string) []string {
	var names []string
	for _, name := range args {
		if name != "ca" && !strings.Contains(name, "/") {
			name = "client/" + name
		}
		names = append(names, name)
	}
	return names
}

// HasFilesToDeliver reports whether target uses the authority in dir, and tidal can deliver what the renewal selects.
func (j *Job) HasFilesToDeliver(target contexts.Target, dir string) bool {
	if !standing.TrustsAuthority(target, dir) || authority.IsAutomatic(dir) {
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
		return strings.HasPrefix(name, "node/") && (target.IsGeneric() || !j.Rekey)
	}
	return len(j.What) == 0 || slices.ContainsFunc(j.What, isDelivered)
}

// RenewFiles renews the files in dir, and delivers nothing.
func (j *Job) RenewFiles(ctx context.Context, dir string) (pki.Report, error) {
	report, err := pki.Renew(ctx, dir, j.Renewal, time.Now())
	if err != nil {
		return report, enrolledHint(err, dir)
	}
	return report, nil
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

// Connect returns a client for a cluster that uses the authority in dir. The caller closes it.
func (j *Job) Connect(ctx context.Context, target contexts.Target, dir string) (*client.Client, error) {
	cl, err := target.ConnectWith(client.Options{Slow: j.Slow})
	if err != nil {
		return nil, offlineHint(err)
	}
	j.Notes.Notef("cluster %s", target)

	if err = authority.Check(ctx, cl, dir); err != nil {
		cl.Close()
		return nil, offlineHint(err)
	}
	return cl, nil
}

// offlineHint adds a hint to copy the files by hand, if the error may come from an expired
// certificate.
func offlineHint(err error) error {
	if contexts.Expired(err) {
		return fault.WithHint(err, "renew with --no-delivery, and copy the files to the nodes whose certificates have expired")
	}
	return err
}

func (j *Job) deliver(ctx context.Context, cl authority.Cluster, dir string) error {
	registry, err := authority.ReadRegistry(ctx, cl)
	if err != nil {
		return err
	}
	if registry.Trust != nil {
		// The certificates are automatic. The nodes renew them by themselves, so
		// nothing has to be delivered.
		return nil
	}
	return authority.Courier{Cluster: cl, Dir: dir}.DeliverAll(ctx, j.Notes, func(string) bool { return j.Force })
}

// Preview returns what RenewFiles would do with each certificate in dir.
func (j *Job) Preview(dir string) ([]delivery.Planned, error) {
	entries, err := pki.Survey(dir, time.Now())
	if err != nil {
		return nil, err
	}

	var plan []delivery.Planned
	for _, entry := range entries {
		if planned, isRenewable := planForEntry(entry, j.Renewal); isRenewable {
			plan = append(plan, planned)
		}
	}
	for _, name := range j.What {
		if !slices.ContainsFunc(plan, func(planned delivery.Planned) bool { return planned.Name == name }) {
			return nil, fault.WithHint(fault.Usagef("certs renew: there is no certificate of %q in %s", name, dir), "tidal certs check lists the certificates")
		}
	}
	return plan, nil
}

func planForEntry(entry pki.Entry, wanted pki.Renewal) (planned delivery.Planned, isRenewable bool) {
	name := entry.Kind + "/" + entry.Name
	isDue := entry.State == pki.StateDue || entry.State == pki.StateExpired || entry.State == pki.StateBroken

	var isSelected bool
	switch entry.Kind {
	case "node", "client":
		isSelected = entry.State != pki.StateRevoked && delivery.Selects(wanted, name, isDue)
	case "intermediate": // --all leaves it alone.
		name = "ca"
		isSelected = !wanted.All && delivery.Selects(wanted, name, isDue)
	default:
		return planned, false
	}

	planned = delivery.Planned{Name: name, Path: entry.Path, NotAfter: entry.NotAfter, Action: delivery.ActionKeep, Problem: entry.Problem}
	if isSelected {
		planned.Action = delivery.ActionRenew
	}
	return planned, true
}
