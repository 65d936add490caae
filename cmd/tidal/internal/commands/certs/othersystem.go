package certs

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	rollcommand "tidal/cmd/tidal/internal/commands/roll"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
)

// otherSystem holds the state of a command that works on a cluster of another system, such as etcd.
// A recipe describes that cluster.
type otherSystem struct {
	*app

	target contexts.Target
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
		Client:  t.Files(),
		Rolls:   rollcommand.CertificateRolls(a.App, t),
		Notef:   a.Notef,
	}
	if system.Dir, err = a.folderOfOtherSystem(c, t, cluster.Config.HasSigner()); err != nil {
		return err
	}
	return action(&otherSystem{app: a, target: t, system: system, began: time.Now()}, c)
}

// folderOfOtherSystem returns the absolute path of a cluster's folder of certificates, or "" if it has none.
func (a *app) folderOfOtherSystem(c *cli.Context, t contexts.Target, hasSigner bool) (string, error) {
	if !hasSigner {
		if dir := cmp.Or(c.String(flagDir), folderOfRecipe(t)); dir != "" {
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

func (o *otherSystem) hasSigner() bool { return o.system.Cluster.Config.HasSigner() }

// folderOfRecipe returns the certificate directory that holds a recipe's trust bundle, or "" if
// tidal does not manage that bundle. It first looks for a rotation in progress, because an
// interrupted one can leave the directory without an active authority.
func folderOfRecipe(t contexts.Target) string {
	dir := filepath.Dir(t.CA)
	if progress, _ := delivery.ReadProgress(dir); t.CA != "" && progress.Phase != "" {
		return dir
	}
	return authority.DirectoryOf(t)
}

// signerAdvice is for a cluster of another system that has neither a signer nor an authority of tidal's.
const signerAdvice = "let tidal renew under your own authority with the recipe's key tls.sign; see docs/operate/certificates.md#name-the-files-and-the-signer"

// checkDeliverable checks that the recipe says how to install certificates, and who signs them.
func (o *otherSystem) checkDeliverable() error {
	if o.target.TLS == nil || o.target.TLS.Install == nil {
		return fault.WithHint(fault.Usagef("the recipe of cluster %s does not say how to install certificates: it has no tls.install", o.target.Name),
			"repeat `tidal context add` with --force, --ca and --set tls_dir=DIR; see docs/operate/certificates.md#name-the-files-and-the-signer")
	}
	if err := o.checkHasAuthority(); err != nil {
		return err
	}

	if o.hasSigner() {
		o.Notef("cluster %s, with the authority of tls.sign", o.target)
	} else {
		o.Notef("cluster %s, with the authority in %s", o.target, o.system.Dir)
	}
	return contexts.CheckSecrets(o.system.Cluster.Config)
}

// warnOfUnlistedMembers names the members that the recipe lacks, whose certificates nothing replaces. It returns
// the error with which a command ends that has done its work on the others.
func (o *otherSystem) warnOfUnlistedMembers(c *cli.Context) (incomplete error) {
	// An expired certificate may hide the list, and must not keep the command from renewing it.
	members, _ := o.system.Cluster.UnlistedMembers(c.Context)
	for _, warning := range monitor.UnlistedWarnings(o.target, members) {
		o.Notef("warning: %s", warning)
	}
	if len(members) == 0 {
		return nil
	}
	err := fmt.Errorf("the recipe of cluster %s lacks %s, so not every certificate is renewed", o.target.Name, plural.Count(len(members), "member"))
	return fault.WithCode(fault.Degraded, err)
}

func (o *otherSystem) checkHasAuthority() error {
	_, missing := os.Stat(authority.BundleFile(o.system.Dir))
	hasFolder := o.system.Dir != "" && missing == nil
	if hasFolder || o.hasSigner() {
		return nil
	}

	err := fmt.Errorf("nothing signs for cluster %s: its recipe has no tls.sign, and its ca is in no folder of `tidal certs gen`", o.target.Name)
	return fault.WithHint(fault.WithCode(fault.Config, err), signerAdvice)
}

func (o *otherSystem) renewAndDeliver(c *cli.Context, renewal pki.Renewal, opts *renewOptions) error {
	err := o.checkDeliverable()
	if err != nil {
		return err
	}
	incomplete := o.warnOfUnlistedMembers(c)

	if opts.dryRun {
		return cmp.Or(o.previewRenewal(c, renewal), incomplete)
	}
	if err = o.system.Renew(c.Context, renewal, opts.force); err != nil {
		return err
	}
	if !o.hasSigner() {
		standing.Note(c.Context, o, o.target, o.system.Dir, (*standing.Standing).NoteRisky)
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

	// A job such as `tidal certs renew && COPY` must go on to copy. `certs check` fails for these.
	inUse = slices.DeleteFunc(inUse, func(checked *delivery.Checked) bool { return checked.State == delivery.StateNotConfirmed })
	if !o.system.TracksClients() {
		inUse = o.warnUnlessDeliveryFailed(inUse)
	}

	for _, checked := range inUse {
		if err = o.checkLasts(checked); err != nil {
			return fault.WithHint(fault.WithCode(fault.Degraded, err), cmp.Or(checked.Hint, o.renewalHint()))
		}
	}
	for _, checked := range inUse {
		if checked.Problem != "" {
			err = fmt.Errorf("the files are delivered, but not every certificate is known to work: %s: %s", checked.Name, checked.Problem)
			return fault.WithHint(fault.WithCode(fault.Degraded, err), checked.Hint)
		}
	}
	o.Notef("cluster %s: every node serves the certificate that was last issued to it", o.target.Name)
	return nil
}

// warnUnlessDeliveryFailed returns the certificates whose delivery has failed, and only warns of the others.
// An exit code for those would stop a job such as `tidal certs renew && COPY`, whose clients would then expire.
func (o *otherSystem) warnUnlessDeliveryFailed(inUse []*delivery.Checked) []*delivery.Checked {
	var failed []*delivery.Checked
	for _, checked := range inUse {
		expiry := o.checkLasts(checked)
		hint := cmp.Or(checked.Hint, o.renewalHint())

		switch {
		case checked.ShowsFailedDelivery(), checked.IsLeftBehind && expiry != nil:
			failed = append(failed, checked)
		case expiry != nil:
			o.Notef("warning: %v; %s", expiry, hint)
		case checked.Problem != "":
			o.Notef("warning: the certificate of %s is not known to work: %s; %s", checked.Name, checked.Problem, hint)
		}
	}
	return failed
}

// checkLasts goes by the start of the command, which has chosen the certificates to renew by that time.
func (o *otherSystem) checkLasts(checked *delivery.Checked) error {
	certificate := fmt.Sprintf("the certificate of %s at %s", checked.Name, checked.Path)
	switch {
	case checked.State == pki.StateExpired:
		return errors.New(certificate + " has expired")
	case checked.State == pki.StateEarly:
		return errors.New(certificate + " is not valid yet")
	case checked.IsAboutToExpire(o.began):
		return fmt.Errorf("%s expires in %s", certificate, duration.Left(time.Until(checked.NotAfter)))
	}
	return nil
}

func (o *otherSystem) renewalHint() string {
	return "this renews what is due, and delivers it: tidal certs renew --cluster " + shelltext.Quote(o.target.Name)
}
