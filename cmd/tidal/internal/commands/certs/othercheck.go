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
	"tidal/roll/certs/audit"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/standing"
)

// checkServed implements `certs check` for another system. It compares the certificates that the
// nodes serve with those that were issued for them.
func (o *otherSystem) checkServed(c *cli.Context, opts *checkOptions) error {
	if c.NArg() > 0 {
		o.system.Dir = c.Args().First()
		if c.NArg() > 1 || o.hasSigner() || !authority.IsIn(o.system.Dir) {
			return fault.Usagef("certs check: a cluster of another system is compared only with one folder of `tidal certs gen`, and with none under tls.sign")
		}
	}
	names := opts.names.Value()
	if err := audit.ValidateNames(names); err != nil {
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
		standing.Note(c.Context, o, o.target, o.system.Dir, (*standing.Standing).NoteRisky)
		progress, _ = delivery.ReadProgress(o.system.Dir) // Check has read it already.
	}
	if progress.Phase != "" {
		o.Notef("note: a rotation is in phase %s; continue it with: %s", progress.Phase, o.system.NextCommand(progress))
	}

	return cmp.Or(fault.WithHint(audit.VerdictOfDelivered(all), o.hintAfterCheck(all, progress)), incomplete)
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
			short := pki.ShortSerial(serial)
			if other, isTaken := serialOfShortForm[short]; isTaken && other != serial {
				return pki.EndOfSerial
			}
			serialOfShortForm[short] = serial
		}
	}
	return pki.ShortSerial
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

// confirmCopyOptions holds the flags of `certs confirm`.
type confirmCopyOptions struct {
	file    string
	retired bool
}

func (a *app) confirmCopyCommand() *cli.Command {
	opts := &confirmCopyOptions{}
	forTidal := func(c *cli.Context) error {
		if _, err := a.Target(c); err != nil {
			return err
		}
		return fault.WithHint(fault.Usagef("certs confirm: this is only for clusters of other systems"), "a tidal cluster sees its clients: tidal clients list")
	}
	forOther := func(o *otherSystem, c *cli.Context) error { return o.confirmCopy(c, opts) }

	return &cli.Command{
		Name:      "confirm",
		Usage:     "record which certificate a client of another system has",
		UsageText: "tidal certs confirm CLIENT [--file FILE | --retired] [--cluster NAME]",
		Description: "tidal cannot see the clients of a system such as etcd. So certs check and certs renew go by the certificate\n" +
			"that each client was last known to have. Run this once a client uses its new one.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: flagCluster, Usage: "`NAME` of the cluster's context", DefaultText: "TIDAL_CLUSTER, or the current context"},
			authorityFlag(),
			&cli.StringFlag{
				Name:        "file",
				Usage:       "`FILE` with a copy of the client's certificate",
				DefaultText: "the one that tidal last issued to it",
				Destination: &opts.file,
			},
			&cli.BoolFlag{Name: "retired", Usage: "the client no longer exists, so stop watching it", Destination: &opts.retired},
		},
		Action: func(c *cli.Context) error {
			if _, err := console.Args(c, "CLIENT"); err != nil {
				return err
			}
			if opts.retired && opts.file != "" {
				return fault.Usagef("certs confirm: --file and --retired exclude each other")
			}
			return a.bySystem(forTidal, forOther)(c)
		},
	}
}

func (o *otherSystem) confirmCopy(c *cli.Context, opts *confirmCopyOptions) error {
	client := c.Args().First()
	err := o.checkHasAuthority()
	if err != nil {
		return err
	}

	if opts.retired {
		if err = o.system.RemoveCopy(client); err != nil {
			return err
		}
		o.Notef("client %s is no longer watched", client)
		return nil
	}

	wasTracking := o.system.TracksClients()
	entry, err := o.system.ConfirmCopy(client, opts.file)
	if err != nil {
		return err
	}
	o.Notef("client %s has the certificate %s from %q, which expires on %s",
		client, pki.ShortSerial(entry.Serial), entry.Issuer, entry.NotAfter.Format(time.DateOnly))
	if entry.State != pki.StateOK {
		o.Notef("warning: that certificate is %s", entry.State)
	}
	if !wasTracking {
		o.Notef("note: from now on, certs renew exits with 10 if a certificate that it watches and cannot renew is about to expire")
	}
	return nil
}
