package certs

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	rollcommand "tidal/cmd/tidal/internal/commands/roll"
	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/audit"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
)

// otherSystem holds the state of a command that works on a cluster of another system, such as etcd.
// A recipe describes that cluster.
type otherSystem struct {
	*app

	system *delivery.System
	began  time.Time
}

// bySystem returns an action that calls forOther if the selected cluster runs another system, and
// forTidal otherwise.
func (a *app) bySystem(forTidal cli.ActionFunc, forOther func(*otherSystem, *cli.Context) error) cli.ActionFunc {
	return func(c *cli.Context) error {
		if t, err := a.Target(c); err == nil && t.IsGeneric() {
			return a.runOnOtherSystem(c, t, forOther)
		}
		if c.IsSet(flagClientsReady) {
			return fault.Usagef("%s: --clients-ready is only for clusters of other systems", c.Command.HelpName)
		}
		return forTidal(c)
	}
}

func (a *app) runOnOtherSystem(c *cli.Context, t contexts.Target, action func(*otherSystem, *cli.Context) error) error {
	cluster, journal, err := contexts.OpenRecipe(a.Selector(), t)
	if err != nil {
		return err
	}
	defer journal.Close()
	system := &delivery.System{
		Cluster: cluster,
		Target:  t,
		Rolls:   rollcommand.CertificateRolls(a.App, t),
		Notef:   a.Notef,
	}
	if system.Dir, err = a.folderOfOtherSystem(c, t, cluster.Config.HasSigner()); err != nil {
		return err
	}
	return action(&otherSystem{app: a, system: system, began: time.Now()}, c)
}

// folderOfOtherSystem returns the absolute path of a cluster's folder of certificates, or "" if it has none.
func (a *app) folderOfOtherSystem(c *cli.Context, t contexts.Target, hasSigner bool) (string, error) {
	if !hasSigner {
		if dir := cmp.Or(c.String(flagDir), delivery.FolderOfRecipe(t)); dir != "" {
			return filepath.Abs(dir)
		}
		return "", nil
	}

	if c.IsSet(flagDir) {
		return "", fault.Usagef("%s: --dir names an authority of tidal's, and cluster %s has its own in tls.sign", c.Command.HelpName, t.Name)
	}
	operatorFile, err := a.Selector().ContextsPath()
	if err != nil {
		return "", err
	}
	return filepath.Abs(filepath.Join(filepath.Dir(operatorFile), "renewals", t.Name))
}

func (o *otherSystem) renewAndDeliver(c *cli.Context, renewal pki.Renewal, opts *renewOptions) error {
	err := o.system.CheckDeliverable()
	if err != nil {
		return err
	}
	incomplete := o.system.WarnOfUnlistedMembers(c.Context)

	if opts.dryRun {
		return cmp.Or(o.previewRenewal(c, renewal), incomplete)
	}
	if err = o.system.Renew(c.Context, renewal, opts.force); err != nil {
		return err
	}
	if !o.system.Cluster.Config.HasSigner() {
		standing.Note(c.Context, o, o.system.Target, o.system.Dir, (*standing.Standing).NoteRisky)
	}
	return cmp.Or(o.reportDelivered(c), incomplete)
}

// reportDelivered looks at the cluster again after a delivery, and prints the certificates that are in
// use. It fails if one has a problem or is about to expire.
func (o *otherSystem) reportDelivered(c *cli.Context) error {
	all, err := o.system.Check(c.Context, nil)
	if err != nil {
		return err
	}
	inUse := slices.DeleteFunc(all, func(checked *delivery.Checked) bool { return checked.IsInFolder })
	if err = o.printChecked(c, inUse); err != nil {
		return err
	}
	return o.system.JudgeDelivered(inUse, o.began)
}

// checkServed implements `certs check` for another system. It compares the certificates that the
// nodes serve with those that were issued for them.
func (o *otherSystem) checkServed(c *cli.Context, opts *checkOptions) error {
	if c.NArg() > 0 {
		o.system.Dir = c.Args().First()
		if c.NArg() > 1 || o.system.Cluster.Config.HasSigner() || !authority.IsIn(o.system.Dir) {
			return fault.Usagef("certs check: a cluster of another system is compared only with one folder of `tidal certs gen`, and with none under tls.sign")
		}
	}
	names := opts.names.Value()
	if err := audit.ValidateNames(names); err != nil {
		return err
	}
	incomplete := o.system.WarnOfUnlistedMembers(c.Context)
	all, err := o.system.Check(c.Context, names)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(checked *delivery.Checked) bool { return checked.Kind == delivery.KindServed }) {
		err = fmt.Errorf("the recipe of cluster %s names no address with a certificate", o.system.Target.Name)
		return fault.WithHint(fault.WithCode(fault.Config, err), "list them in tls.served")
	}
	if err = o.printChecked(c, all); err != nil {
		return err
	}

	if o.system.Cluster.Config.HasSigner() {
		o.system.NoteUnnamedFiles(c.Context)
	}

	var progress delivery.Progress
	if o.system.Dir != "" && !o.system.Cluster.Config.HasSigner() {
		standing.Note(c.Context, o, o.system.Target, o.system.Dir, (*standing.Standing).NoteRisky)
		progress, _ = delivery.ReadProgress(o.system.Dir) // Check has read it already.
	}
	if progress.Phase != "" {
		o.Notef("note: a rotation is in phase %s; continue it with: %s", progress.Phase, o.system.NextCommand(progress))
	}

	return cmp.Or(fault.WithHint(audit.VerdictOfDelivered(all), o.system.HintAfterCheck(all, progress)), incomplete)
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
	err := o.system.CheckHasAuthority()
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
