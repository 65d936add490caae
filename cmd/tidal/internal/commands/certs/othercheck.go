package certs

import (
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/delivery"
	"tidal/cmd/tidal/internal/shell"
	"tidal/pki"
)

// checkAnySystem is the action of `certs check`.
func (a *app) checkAnySystem(c *cli.Context, opts *checkOptions) error {
	namesOnlyFiles := (c.NArg() > 0 || c.IsSet(flagDir)) && !namesCluster(c)
	if namesOnlyFiles || c.IsSet(flagServer) || c.IsSet(flagNode) {
		return a.check(c, opts)
	}
	forTidal := func(c *cli.Context) error { return a.check(c, opts) }
	forOther := func(o *otherSystem, c *cli.Context) error { return o.checkServed(c, opts) }
	return a.bySystem(forTidal, forOther)(c)
}

// checkServed implements `certs check` for another system. It compares the certificates that the
// nodes serve with those that were issued for them.
func (o *otherSystem) checkServed(c *cli.Context, opts *checkOptions) error {
	if c.NArg() > 0 {
		o.system.Dir = c.Args().First()
		if c.NArg() > 1 || !authority.IsIn(o.system.Dir) {
			return shell.Usagef("certs check: a cluster of another system is compared only with one folder of `tidal certs gen`")
		}
	}
	names, err := wantedNames(opts)
	if err != nil {
		return err
	}
	all, err := o.system.Check(c.Context, names)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		err = fmt.Errorf("the recipe of cluster %s names no address with a certificate", o.target.Name)
		return shell.WithHint(shell.WithCode(shell.ExitConfig, err), "list them in tls.served")
	}
	unserved, err := o.unservedCertificates()
	if err != nil {
		return err
	}
	all = append(all, unserved...)
	if err = o.printServed(c, all); err != nil {
		return err
	}
	var entries []checkEntry
	for _, s := range all {
		entries = append(entries, checkEntry{
			Entry:  s.Entry,
			Served: s.Kind == "served",
			Stale:  s.Stale,
			Silent: s.Silent,
		})
	}
	if o.system.Dir == "" {
		o.Notef("note: the recipe's ca is in no folder of tidal's, so the certificates that were issued are unknown")
		return shell.WithHint(checkedVerdict(entries), "ask their authority for new ones, or move to one of tidal's: see docs/operate/etcd.md")
	}
	o.noteStanding(c, o.target, o.system.Dir, (*standing).noteRisky)
	progress, _ := delivery.ReadProgress(o.system.Dir)
	if progress.Phase != "" {
		o.Notef("note: a rotation is in phase %s; continue it with: %s", progress.Phase, o.system.NextCommand(progress))
	}
	if slices.ContainsFunc(entries, func(e checkEntry) bool { return e.Silent }) {
		return shell.WithHint(checkedVerdict(entries), "this shows which nodes are down: tidal status --cluster "+shell.Quote(o.target.Name))
	}
	if progress.KeepsCertificates() {
		return shell.WithHint(checkedVerdict(entries), "the nodes get new certificates in the next phase: "+o.system.NextCommand(progress))
	}
	return shell.WithHint(checkedVerdict(entries), "this renews what is due, and delivers it: tidal certs renew --cluster "+shell.Quote(o.target.Name))
}

// unservedCertificates returns the CA and client certificates in the certificate directory. No node
// serves them, but they can expire too.
func (o *otherSystem) unservedCertificates() ([]*delivery.Served, error) {
	if o.system.Dir == "" {
		return nil, nil
	}
	entries, err := pki.Survey(o.system.Dir, time.Now())
	var all []*delivery.Served
	for _, entry := range entries {
		if entry.Kind != "node" {
			all = append(all, &delivery.Served{Entry: entry})
		}
	}
	return all, err
}

func (o *otherSystem) printServed(c *cli.Context, all []*delivery.Served) error {
	if shell.Format(c) == shell.FormatJSON {
		return o.WriteJSON(map[string][]*delivery.Served{"certificates": all})
	}
	var rows [][]string
	for _, s := range all {
		rows = append(rows, servedRow(s))
	}
	err := o.WriteTable([]string{"KIND", "NAME", "STATE", "EXPIRES", "LEFT", "SERIAL", "WHERE", "ISSUED"}, rows)
	for _, s := range all {
		if s.Problem != "" {
			o.Notef("%s: %s", s.Name, s.Problem)
		}
	}
	return err
}

func servedRow(s *delivery.Served) []string {
	state := string(s.State)
	if s.Silent {
		state = "no answer"
	}
	if s.Stale && s.State == pki.StateOK {
		state = "differs"
	}
	if s.Serial == "" {
		return []string{s.Kind, shell.OrDash(s.Name), state, "-", "-", "-", s.Path, "-"}
	}
	return []string{
		s.Kind,
		shell.OrDash(s.Name),
		state,
		s.NotAfter.Format(time.DateOnly),
		leftText(time.Until(s.NotAfter)),
		shortSerial(s.Serial),
		s.Path,
		shell.OrDash(shortSerial(s.Issued)),
	}
}
