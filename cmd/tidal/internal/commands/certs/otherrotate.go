package certs

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/certs/delivery"
)

func clientsReadyFlag(opts *rotateOptions) cli.Flag {
	return &cli.StringSliceFlag{
		Name:        flagClientsReady,
		Usage:       "for another system: its clients are ready for this `PHASE`, issue or drop (may be repeated)",
		Destination: &opts.clientsReady,
	}
}

func (o *otherSystem) rotate(c *cli.Context, opts *rotateOptions) error {
	choices, err := o.rotationChoices(c, opts)
	if err != nil {
		return err
	}
	if opts.dryRun {
		return o.previewRotation(c, choices)
	}
	if err = o.system.Rotate(c.Context, choices); err != nil {
		return err
	}
	o.Notef("the rotation is done")
	return o.reportDelivered(c)
}

func (o *otherSystem) rollBack(c *cli.Context, opts *rotateOptions) error {
	choices, err := o.rotationChoices(c, opts)
	if err != nil {
		return err
	}
	if err = o.system.Rollback(c.Context, choices); err != nil {
		return err
	}
	o.Notef("the old authority is restored")
	return o.reportDelivered(c)
}

// rotationChoices reads the command line of a rotation or a rollback, and checks the recipe.
func (o *otherSystem) rotationChoices(c *cli.Context, opts *rotateOptions) (delivery.Rotation, error) {
	choices := delivery.Rotation{Rekey: opts.rekey, Allow: opts.allow.Value()}
	choices.Confirm = func(next delivery.Phase) bool {
		if slices.Contains(opts.clientsReady.Value(), string(next)) {
			return true
		}
		return console.IsTerminal(o.Stdin) && o.Confirm(c, "Are the clients ready?", string(next)) == nil
	}

	if o.system.Cluster.Config.HasSigner() {
		err := fmt.Errorf("tidal cannot replace the authority of cluster %s, because it has none of its keys: tls.sign signs the certificates", o.system.Target.Name)
		hint := "this replaces all certificates and their keys: tidal certs renew --all --rekey --cluster " + shelltext.Quote(o.system.Target.Name)
		return choices, fault.WithHint(fault.WithCode(fault.Refused, err), hint)
	}
	if err := checkOtherRotationFlags(c, opts); err != nil {
		return choices, err
	}
	if err := o.system.CheckDeliverable(); err != nil {
		return choices, err
	}

	_ = o.system.WarnOfUnlistedMembers(c.Context) // The rotation itself refuses to cut them off.

	progress, err := delivery.ReadProgress(o.system.Dir)
	if err != nil {
		return choices, err
	}
	if progress.Phase == "" && c.IsSet(flagClientsReady) { // No client can be ready for an authority that does not exist yet.
		err = fmt.Errorf("no rotation of cluster %s is under way, so there is nothing to confirm", o.system.Target.Name)
		return choices, fault.WithHint(fault.WithCode(fault.Refused, err), "this begins one: "+o.system.NextCommand(progress))
	}
	return choices, o.system.CheckSoleUserOfFolder(o.Selector())
}

func checkOtherRotationFlags(c *cli.Context, opts *rotateOptions) error {
	for _, name := range []string{flagSoak, flagForce, flagTimeout} {
		if c.IsSet(name) {
			return fault.Usagef("%s: --%s is only for tidal clusters", c.Command.HelpName, name)
		}
	}
	// The rotation asks whether the clients are ready before the phase issue, and again before the
	// phase drop. --yes would confirm both phases before any client could have received its new
	// files.
	if c.Bool(flagYes) {
		return fault.Usagef("%s: --yes cannot vouch for the clients of another system; confirm each phase with --clients-ready", c.Command.HelpName)
	}
	for _, text := range opts.clientsReady.Value() {
		if phase := delivery.Phase(text); phase != delivery.PhaseIssue && phase != delivery.PhaseDrop {
			return fault.Usagef("%s: --clients-ready is %q: want issue or drop", c.Command.HelpName, text)
		}
	}
	_, err := console.Args(c)
	return err
}

func (o *otherSystem) previewRotation(c *cli.Context, choices delivery.Rotation) error {
	progress, err := o.system.PlanRotation(c.Context, choices)
	if err != nil {
		return err
	}

	incoming := "a new authority"
	if progress.Adopts {
		incoming = "the authority in " + o.system.Dir
	}
	steps := []rotationStep{
		{
			Phase: string(delivery.PhaseTrust),
			Does:  "each node also trusts " + incoming,
			Until: "you confirm that the clients trust it too",
		},
		{
			Phase: string(delivery.PhaseIssue),
			Does:  "each node gets a certificate from it",
			Until: "you confirm that the clients have theirs",
		},
		{
			Phase: string(delivery.PhaseDrop),
			Does:  "the outgoing authority leaves each node's bundle",
			Until: "no node trusts it",
		},
	}

	if console.Format(c) == console.FormatJSON {
		return o.WriteJSON(map[string][]rotationStep{"steps": steps})
	}
	for i, step := range steps {
		if err = o.WriteTextf("%d. %s: %s; until %s\n", i+1, step.Phase, step.Does, step.Until); err != nil {
			return err
		}
	}

	if settings := o.system.Target.TLS; settings.Reload == nil || settings.RestartForTrust || progress.Adopts {
		o.Notef("this rotation restarts the nodes, one at a time and with the checks of a roll")
	}
	o.Notef("the command would begin with the phase %s", progress.Phase)
	return nil
}

func (o *otherSystem) rotationStatus(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	if err := o.system.CheckDeliverable(); err != nil {
		return err
	}
	progress, err := delivery.ReadProgress(o.system.Dir)
	switch {
	case err != nil:
		return err
	case console.Format(c) == console.FormatJSON:
		return o.WriteJSON(map[string]delivery.Phase{"phase": progress.Phase})
	case progress.Phase == "":
		return o.WriteTextf("no rotation is under way\n")
	}
	return o.WriteTextf("phase %s; continue with: %s\n", progress.Phase, o.system.NextCommand(progress))
}
