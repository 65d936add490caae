package certs

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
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
		if c.NArg() > 1 || o.hasSigner() || !authority.IsIn(o.system.Dir) {
			return fault.Usagef("certs check: a cluster of another system is compared only with one folder of `tidal certs gen`, and with none under tls.sign")
		}
	}
	names, err := wantedNames(opts)
	if err != nil {
		return err
	}
	incomplete := o.warnOfUnlistedMembers(c)
	all, err := o.system.Check(c.Context, names)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(checked *delivery.Checked) bool { return checked.Kind == delivery.KindServed }) {
		err = fmt.Errorf("the recipe of cluster %s names no address with a certificate", o.target.Name)
		return fault.WithHint(fault.WithCode(fault.Config, err), "list them in tls.served")
	}
	if err = o.printChecked(c, all); err != nil {
		return err
	}

	if o.hasSigner() {
		o.system.NoteUnnamedFiles(c.Context)
	}

	var progress delivery.Progress
	if o.system.Dir != "" && !o.hasSigner() {
		o.noteStanding(c, o.target, o.system.Dir, (*standing).noteRisky)
		progress, _ = delivery.ReadProgress(o.system.Dir) // Check has read it already.
	}
	if progress.Phase != "" {
		o.Notef("note: a rotation is in phase %s; continue it with: %s", progress.Phase, o.system.NextCommand(progress))
	}

	var entries []checkEntry
	for _, checked := range all {
		entries = append(entries, checkEntry{
			Entry:  checked.Entry,
			Served: checked.Kind == delivery.KindServed || checked.Silent,
			Stale:  checked.Stale,
			Silent: checked.Silent && !checked.IsUnusable,

			isUnusable: checked.IsUnusable,
		})
	}
	return cmp.Or(fault.WithHint(checkedVerdict(entries), o.hintAfterCheck(all, progress)), incomplete)
}

// hintAfterCheck returns the next step for the first certificate that needs one.
func (o *otherSystem) hintAfterCheck(all []*delivery.Checked, progress delivery.Progress) string {
	at := slices.IndexFunc(all, func(checked *delivery.Checked) bool { return checked.State != pki.StateOK || checked.Stale })
	switch {
	case at < 0:
		return ""
	case all[at].Silent:
		return cmp.Or(all[at].Hint, "this shows which nodes are down: tidal status --cluster "+shelltext.Quote(o.target.Name))
	case o.system.Dir == "":
		return signerAdvice
	case progress.KeepsCertificates():
		return "the nodes get new certificates in the next phase: " + o.system.NextCommand(progress)
	case all[at].Hint != "" && !all[at].IsInFolder:
		return all[at].Hint
	}
	return o.renewalHint()
}

func (o *otherSystem) printChecked(c *cli.Context, all []*delivery.Checked) error {
	if console.Format(c) == console.FormatJSON {
		return o.WriteJSON(map[string][]*delivery.Checked{"certificates": all})
	}

	shorten := serialShortener(all)
	var rows [][]string
	for _, s := range all {
		rows = append(rows, checkedRow(s, shorten))
	}
	err := o.WriteTable([]string{"KIND", "NAME", "STATE", "EXPIRES", "LEFT", "SERIAL", "WHERE", "ISSUED"}, rows)
	for _, s := range all {
		if s.Problem != "" {
			o.Notef("%s: %s", s.Name, s.Problem)
		}
		if s.IsLeftBehind && o.system.Dir != "" {
			o.Notef("note: %s: %s", s.Name, s.Hint)
		}
	}
	return err
}

// serialShortener returns the function that shortens the serial numbers in a table. It keeps their ends if their
// beginnings are alike, as those of openssl are, which counts up from a random number.
func serialShortener(all []*delivery.Checked) func(serial string) string {
	serialOfShortForm := map[string]string{}
	for _, checked := range all {
		for _, serial := range []string{checked.Serial, checked.Issued} {
			short := shortSerial(serial)
			if other, isTaken := serialOfShortForm[short]; isTaken && other != serial {
				return endOfSerial
			}
			serialOfShortForm[short] = serial
		}
	}
	return shortSerial
}

func checkedRow(s *delivery.Checked, shorten func(serial string) string) []string {
	state := string(s.State)
	if s.Silent {
		state = "no answer"
	}
	if s.Stale && s.State == pki.StateOK {
		state = "differs"
	}
	if s.IsUnusable {
		state = "unusable"
	}
	if s.Serial == "" {
		return []string{s.Kind, phrase.OrDash(s.Name), state, "-", "-", "-", phrase.OrDash(s.Path), "-"}
	}
	return []string{
		s.Kind,
		phrase.OrDash(s.Name),
		state,
		s.NotAfter.Format(time.DateOnly),
		duration.Left(time.Until(s.NotAfter)),
		shorten(s.Serial),
		s.Path,
		phrase.OrDash(shorten(s.Issued)),
	}
}
