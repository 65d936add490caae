package certs

import (
	"cmp"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/delivery"
	"tidal/roll/contexts"
)

// previewRenewal implements `certs renew --dry-run` for another system.
func (o *otherSystem) previewRenewal(c *cli.Context, renewal pki.Renewal) error {
	plan, err := o.system.PreviewRenewal(c.Context, renewal)
	if plan == nil {
		return err
	}
	return cmp.Or(o.printPlanned(c, plan), err)
}

// previewRenewalInDir implements `certs renew --dry-run` for a folder.
func (a *app) previewRenewalInDir(c *cli.Context, renewal pki.Renewal, dir string) error {
	entries, err := pki.Survey(dir, time.Now())
	if err != nil {
		return err
	}

	var plan []delivery.Planned
	for _, entry := range entries {
		if planned, isRenewable := planForEntry(entry, renewal); isRenewable {
			plan = append(plan, planned)
		}
	}
	for _, name := range renewal.What {
		if !slices.ContainsFunc(plan, func(planned delivery.Planned) bool { return planned.Name == name }) {
			return fault.WithHint(fault.Usagef("certs renew: there is no certificate of %q in %s", name, dir), "tidal certs check lists the certificates")
		}
	}
	return a.printPlanned(c, plan)
}

// previewDelivery implements `certs renew --dry-run` for a tidal cluster.
func (r *renewalJob) previewDelivery(c *cli.Context, target contexts.Target, dir string) error {
	if err := r.previewRenewalInDir(c, r.renewal, dir); err != nil {
		return err
	}
	cl, err := r.connectWithAuthority(c, target, dir)
	if err != nil {
		return err
	}
	cl.Close()
	return nil
}

func planForEntry(entry pki.Entry, renewal pki.Renewal) (planned delivery.Planned, isRenewable bool) {
	name := entry.Kind + "/" + entry.Name
	isDue := entry.State == pki.StateDue || entry.State == pki.StateExpired || entry.State == pki.StateBroken

	var isSelected bool
	switch entry.Kind {
	case "node", "client":
		isSelected = entry.State != pki.StateRevoked && delivery.Selects(renewal, name, isDue)
	case "intermediate": // --all leaves it alone.
		name = "ca"
		isSelected = !renewal.All && delivery.Selects(renewal, name, isDue)
	default:
		return planned, false
	}

	planned = delivery.Planned{Name: name, Path: entry.Path, NotAfter: entry.NotAfter, Action: delivery.ActionKeep, Problem: entry.Problem}
	if isSelected {
		planned.Action = delivery.ActionRenew
	}
	return planned, true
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
