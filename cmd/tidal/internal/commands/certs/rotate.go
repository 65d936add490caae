package certs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/rotation"
	"tidal/roll/certs/standing"
)

// rotateOptions holds the flags of `certs rotate` and its subcommands. They can share it, because
// tidal passes all flags to the last command on the line.
type rotateOptions struct {
	force        bool
	dryRun       bool
	rekey        bool
	allow        cli.StringSlice
	soak         string
	clientsReady cli.StringSlice
}

func (a *app) rotateCommand() *cli.Command {
	opts := &rotateOptions{}
	force := &cli.BoolFlag{
		Name:        flagForce,
		Usage:       "do not wait for members that are down, nor for clients that are not connected; they will need new files by hand",
		Destination: &opts.force,
	}
	timeout := console.TimeoutFlag("time limit of each phase, not counting the soak", 10*time.Minute)
	rotateOther := func(o *otherSystem, c *cli.Context) error { return o.rotate(c, opts) }
	rollBackOther := func(o *otherSystem, c *cli.Context) error { return o.rollBack(c, opts) }

	return &cli.Command{
		Name:      "rotate",
		Usage:     "replace the certificate authority of a running cluster",
		UsageText: "tidal certs rotate [--dir DIR] [--cluster NAME] [--dry-run] [--soak 1h] [--rekey] [--allow DOMAIN]",
		Description: "The rotation has four phases: all nodes trust both roots; the new authority signs all certificates;\n" +
			"connections under the old authority end; the old root is dropped. Each phase ends when every member has\n" +
			"confirmed it. The nodes get their files through the API, and clients need theirs from DIR. The cluster\n" +
			"stores the progress: after an interruption, run the command again. DIR defaults to the directory with\n" +
			"the context's bundle.\n" +
			"For another system, the files go as its recipe says. The command names what the clients need, and waits for --clients-ready.",
		Flags: append(console.ConnectFlags(), authorityFlag(), force, timeout, clientsReadyFlag(opts), yesOnTerminalFlag(),
			&cli.BoolFlag{
				Name:        "dry-run",
				Usage:       "show the phases and current obstacles, and change nothing",
				Destination: &opts.dryRun,
			},
			&cli.BoolFlag{
				Name:        "rekey",
				Usage:       "also replace the private keys in DIR and those of the nodes, as after a theft of DIR",
				Destination: &opts.rekey,
			},
			&cli.StringSliceFlag{
				Name:        "allow",
				Usage:       "let the new authority also sign for this `DOMAIN` (may be repeated)",
				Destination: &opts.allow,
			},
			&cli.StringFlag{
				Name:        flagSoak,
				Usage:       "keep both roots for this `DURATION` after the last connection under the old root, such as 1h",
				Value:       "0s",
				Destination: &opts.soak,
			},
			console.OutputFlag()),
		Action: a.bySystem(a.rotating(opts, (*rotateRun).forward), rotateOther),
		Subcommands: []*cli.Command{
			{
				Name:      "status",
				Usage:     "show the phase of a rotation and its obstacles",
				UsageText: "tidal certs rotate status [--dir DIR] [--cluster NAME]",
				Flags:     append(console.ConnectFlags(), authorityFlag(), console.OutputFlag()),
				Action:    a.bySystem(a.rotating(opts, (*rotateRun).status), (*otherSystem).rotationStatus),
			},
			{
				Name:      "rollback",
				Usage:     "return to the old authority; possible until its root is dropped",
				UsageText: "tidal certs rotate rollback [--dir DIR] [--cluster NAME]",
				Flags:     append(console.ConnectFlags(), authorityFlag(), force, timeout, clientsReadyFlag(opts), console.OutputFlag()),
				Action:    a.bySystem(a.rotating(opts, (*rotateRun).rollback), rollBackOther),
			},
		},
	}
}

// rotateRun is one run of a rotate command.
type rotateRun struct {
	*app

	rotation *rotation.Rotation
	dir      string
	dry      bool
	rekey    bool
	soak     time.Duration
	format   string
	command  *cli.Context
}

// rotating returns the action of a rotate command.
func (a *app) rotating(opts *rotateOptions, do func(*rotateRun, context.Context) error) cli.ActionFunc {
	return a.inClusterDir(func(c *cli.Context, dir string) error {
		if _, err := console.Args(c); err != nil {
			return err
		}
		r := &rotateRun{app: a, dir: dir, dry: opts.dryRun, rekey: opts.rekey, format: console.Format(c), command: c}
		var err error
		if text := opts.soak; text != "" {
			if r.soak, err = duration.Parse(text); err != nil || r.soak < 0 {
				return console.BadDuration(c, flagSoak, "a duration of 0s or more")
			}
		}
		if info, statErr := os.Stat(dir); statErr != nil || !info.IsDir() {
			return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s is not a directory of certificates", dir)), "name the directory from tidal certs gen, which contains the authority")
		}
		cl, err := a.ConnectToChange(c)
		if err != nil {
			return err
		}
		defer cl.Close()
		r.rotation, err = rotation.Open(c.Context, rotation.Options{
			Cluster: cl,
			Dir:     dir,
			Notes:   a,
			Force:   opts.force,
			Timeout: console.Timeout(c),
			Soak:    r.soak,
			Rekey:   opts.rekey,
			Allow:   opts.allow.Value(),
		})
		if err != nil {
			return err
		}
		err = do(r, c.Context)
		state := r.rotation.State()
		if fault.CodeOf(err) == fault.Interrupted && state.Active() {
			return fault.WithHint(err, "the rotation is not finished; run the same command again to continue")
		}
		return err
	})
}

func (r *rotateRun) forward(ctx context.Context) error {
	if r.dry {
		return r.plan(ctx)
	}
	if state := r.rotation.State(); !state.Active() {
		const change = "The last phase will drop the old authority, and lock out every client that still depends on it."
		if err := (dialogue{r.app, r.command}).ConfirmPermanent(change, "rotate"); err != nil {
			return err
		}
	}
	result, err := r.rotation.Forward(ctx)
	standing.RefreshHostFolders(r, r.dir) // A rotation that has paused has changed the files too.
	if err != nil {
		return err
	}
	return r.printResult(result)
}

func (r *rotateRun) rollback(ctx context.Context) error {
	result, err := r.rotation.Rollback(ctx)
	standing.RefreshHostFolders(r, r.dir)
	if err != nil {
		return err
	}
	// The rollback has restored the old authority, so the keys that the rotation had replaced are
	// valid again. Warn about them.
	standing.Note(ctx, r, r.clusters(r.command).Of(r.dir), r.dir, (*standing.Standing).NoteRisky)
	return r.printResult(result)
}

func (r *rotateRun) printResult(result rotation.Result) error {
	state := r.rotation.State()
	if r.format == console.FormatJSON {
		return r.WriteJSON(state)
	}
	if result.Abandoned {
		_, err := fmt.Fprintf(r.Stdout, "%s: the rotation is abandoned, since no node trusts its root %.16s\n", state.Phase, state.New)
		return err
	}

	word := "the new root is trusted alone"
	if state.Phase == api.RotateUndone {
		word = "the old authority is restored"
	}
	if _, err := fmt.Fprintf(r.Stdout, "%s: %s\n", state.Phase, word); err != nil {
		return err
	}
	if result.Retired != "" {
		r.Notef("the retired authority is in %s: delete it", result.Retired)
	}
	if state.Phase == api.RotateDone {
		r.Notef("your copies of %s have the retired authority, and can no longer administer the cluster: back the folder up again", r.dir)
	}

	switch {
	case state.Phase != api.RotateDone && result.Rekeyed:
		r.Notef("warning: whoever has a copy of the old authority is an admin until a rotation completes")
	case state.Phase != api.RotateDone:
	case result.Rekeyed || result.Lost:
		r.Notef("if a thief has had the old authority, look through `tidal certs enrolled` and `tidal access list` for entries that you did not make")
	default:
		r.Notef("the certificates have the same keys as before: after a theft of %s, rotate with --rekey", r.dir)
	}

	if state.Phase == api.RotateDone && result.Bridged {
		r.Notef("a running client may still have only the old root in memory: it keeps working, but restart it before the next rotation")
	}

	// Lint the bundle, because the directory may have had the new authority before this run.
	found, err := pki.Lint(authority.BundleFile(r.dir), time.Now())
	for _, f := range found {
		r.Notef("note: %s: %s; %s", f.Where, f.What, f.Fix)
	}
	return err
}

// rotationStep is a phase in the output of --dry-run.
type rotationStep struct {
	Phase string `json:"phase"`
	Does  string `json:"does"`
	Until string `json:"until"` // condition for the next phase
}

// plan prints the phases and current obstacles, for --dry-run.
func (r *rotateRun) plan(ctx context.Context) error {
	obstacles, err := r.rotation.Obstacles(ctx)
	if err != nil {
		return err
	}
	keys := "for the same keys"
	if r.rekey {
		keys = "for new keys"
	}
	soaked := "no connection uses the old authority"
	if r.soak > 0 {
		soaked = "no connection has used the old authority for " + duration.Compact(r.soak)
	}
	steps := []rotationStep{
		{api.RotateTrust, "create a new authority, and add its root to bundle.crt", "every node trusts both roots"},
		{api.RotateIssue, "reissue all certificates " + keys, "the recent clients, and then all nodes, use their new certificates"},
		{api.RotateSoak, "keep both roots", soaked},
		{api.RotateDrop, "remove the old root from bundle.crt", "no node trusts it, or has outdated files"},
	}
	if r.format == console.FormatJSON {
		err = r.WriteJSON(struct {
			api.Rotation

			Steps   []rotationStep `json:"steps"`
			Waiting []string       `json:"waiting"`
		}{r.rotation.State(), steps, append([]string{}, obstacles...)})
	} else {
		err = r.printPlan(steps, obstacles)
	}
	if err == nil && len(obstacles) > 0 {
		err = fault.WithCode(fault.Refused, fmt.Errorf("the rotation is blocked; obstacles: %d", len(obstacles)))
	}
	return err
}

func (r *rotateRun) printPlan(steps []rotationStep, obstacles []string) error {
	for i, s := range steps {
		if _, err := fmt.Fprintf(r.Stdout, "%d. %s: %s; wait until %s\n", i+1, s.Phase, s.Does, s.Until); err != nil {
			return err
		}
	}
	if state := r.rotation.State(); state.Active() {
		r.Notef("a rotation is in phase %s, and would go on from there", state.Phase)
	}
	for _, o := range obstacles {
		r.Notef("blocked: %s", o)
	}
	return nil
}

// status prints the progress of a rotation.
func (r *rotateRun) status(ctx context.Context) error {
	state := r.rotation.State()
	var obstacles []string
	if state.Active() {
		var err error
		if obstacles, err = r.rotation.Obstacles(ctx); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if r.format == console.FormatJSON {
		return r.WriteJSON(struct {
			api.Rotation

			Waiting []string `json:"waiting"`
		}{state, append([]string{}, obstacles...)})
	}
	if state.Phase == "" {
		_, err := fmt.Fprintln(r.Stdout, "the authority has never been rotated")
		return err
	}
	if _, err := fmt.Fprintf(r.Stdout, "phase %s, from root %.16s to root %.16s, by %s\n", state.Phase, state.Old, state.New, phrase.OrDash(state.By)); err != nil {
		return err
	}
	for _, o := range obstacles {
		r.Notef("waiting: %s", o)
	}
	if state.Phase == api.RotateIssue || state.Phase == api.RotateSoak {
		return r.rotation.NoteUnseen(ctx)
	}
	return nil
}
