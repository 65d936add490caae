package certs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

const (
	rotateInterval = 300 * time.Millisecond // for polling the nodes' progress
	deliveryRetry  = 5 * time.Second        // after a node has refused a file
)

func (a *app) rotateCommand() *cli.Command {
	force := &cli.BoolFlag{Name: "force", Usage: "do not wait for members that are down, nor for clients that are not connected; they will need new files by hand"}
	timeout := shell.TimeoutFlag("time limit of each phase, not counting the soak", 10*time.Minute)
	return &cli.Command{
		Name:      "rotate",
		Usage:     "replace the certificate authority of a running cluster",
		UsageText: "tidal certs rotate [--dir DIR] [--cluster NAME] [--dry-run] [--soak 1h]",
		Description: "The rotation has four phases: all nodes trust both roots; the new authority signs all certificates;\n" +
			"connections under the old authority end; the old root is dropped. Each phase ends when every member has\n" +
			"confirmed it. The nodes get their files through the API, and clients need theirs from DIR. The cluster\n" +
			"stores the progress: after an interruption, run the command again. DIR defaults to the directory with\n" +
			"the context's bundle.",
		Flags: append(shell.ConnectFlags(), dirFlag(), force, timeout,
			&cli.BoolFlag{Name: "dry-run", Usage: "show the phases and current obstacles, and change nothing"},
			&cli.StringFlag{Name: "soak", Usage: "keep both roots for this `DURATION` after the last connection under the old root, such as 1h", Value: "0s"},
			shell.OutputFlag()),
		Action: a.rotating((*rotation).forward),
		Subcommands: []*cli.Command{
			{
				Name: "status", Usage: "show the phase of a rotation and its obstacles",
				UsageText: "tidal certs rotate status [--dir DIR] [--cluster NAME]",
				Flags:     append(shell.ConnectFlags(), dirFlag(), shell.OutputFlag()), Action: a.rotating((*rotation).status),
			},
			{
				Name: "rollback", Usage: "return to the old authority; possible until its root is dropped",
				UsageText: "tidal certs rotate rollback [--dir DIR] [--cluster NAME]",
				Flags:     append(shell.ConnectFlags(), dirFlag(), force, timeout, shell.OutputFlag()), Action: a.rotating((*rotation).rollback),
			},
		},
	}
}

// rotation drives the rotation of an authority, from the state in the cluster and in the directory.
type rotation struct {
	a          *app
	cl         *client.Client
	dir        string
	files      pki.Rotation
	state      api.Rotation
	cleanSince time.Time // start of the time without connections under the old authority

	auto     *autoRotation             // nil unless certificates are automatic
	delivers bool                      // gates give the nodes the files that they lack
	failed   map[string]failedDelivery // by node

	force, dry bool
	timeout    time.Duration // for each phase, not counting the soak
	soak       time.Duration
	format     string
}

// failedDelivery is a node's last refusal of a file.
type failedDelivery struct {
	file string
	at   time.Time
	err  error
}

// rotating returns the action of a rotate command.
func (a *app) rotating(do func(*rotation, context.Context) error) cli.ActionFunc {
	return a.inClusterDir(func(c *cli.Context, dir string) error {
		if _, err := shell.Args(c); err != nil {
			return err
		}
		r, err := a.newRotation(c, dir)
		if err != nil {
			return err
		}
		defer r.cl.Close()
		return do(r, c.Context)
	})
}

func (a *app) newRotation(c *cli.Context, dir string) (*rotation, error) {
	r := &rotation{a: a, dir: dir, force: c.Bool("force"), dry: c.Bool("dry-run"), timeout: shell.Timeout(c), format: shell.Format(c)}
	r.failed = map[string]failedDelivery{}
	var err error
	if text := c.String("soak"); text != "" {
		if r.soak, err = time.ParseDuration(text); err != nil || r.soak < 0 {
			return nil, shell.WithHint(shell.Usagef("certs rotate: --soak is %q", text), "use a duration such as 30m or 1h")
		}
	}
	if info, statErr := os.Stat(dir); statErr != nil || !info.IsDir() {
		return nil, shell.WithHint(shell.WithCode(shell.ExitConfig, fmt.Errorf("%s is not a directory of certificates", dir)), "name the directory from tidal certs gen, which contains the authority")
	}
	if r.cl, err = a.ConnectToChange(c); err != nil {
		return nil, err
	}
	if r.state, err = r.cl.Rotation(c.Context); err != nil {
		r.cl.Close()
		return nil, fmt.Errorf("get the state of the rotation: %w", err)
	}
	if err = r.loadAuto(c.Context); err != nil {
		r.cl.Close()
		return nil, err
	}
	return r, nil
}

// load reads the rotation's files, and refuses those of another rotation.
func (r *rotation) load(ctx context.Context) error {
	var err error
	r.files, err = pki.RotationIn(ctx, r.dir, time.Now())
	if err == nil && r.state.Active() && (r.files.Old != r.state.Old || r.files.New != r.state.New) {
		return shell.WithCode(shell.ExitRefused, fmt.Errorf("%s holds a rotation to root %.16s, and the cluster is in one to root %.16s", r.dir, r.files.New, r.state.New))
	}
	return err
}

// forward runs the remaining phases of a rotation.
func (r *rotation) forward(ctx context.Context) error {
	if r.dry {
		return r.plan(ctx)
	}
	if r.state.Phase == api.RotateUndo {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("the rotation is being undone")), "tidal certs rotate rollback continues the rollback")
	}
	if err := r.begin(ctx); err != nil {
		return err
	}
	r.delivers = r.auto == nil
	steps := []struct {
		phase, next string
		do          func(context.Context) error
		open        func(context.Context) ([]string, error)
	}{
		{api.RotateTrust, api.RotateIssue, r.startFiles, r.trustsBoth},
		{api.RotateIssue, api.RotateSoak, r.switchFiles, r.usesNew},
		{api.RotateSoak, api.RotateDrop, r.nothing, r.noOldConnection},
		{api.RotateDrop, api.RotateDone, r.endTrust, r.trustsNewAlone},
	}
	for _, s := range steps {
		if r.state.Phase != s.phase {
			continue
		}
		if err := r.runPhase(ctx, s.phase, s.do, s.open); err != nil {
			return err
		}
		if err := r.advance(ctx, s.next); err != nil {
			return err
		}
	}
	return r.finish()
}

// begin creates the new authority and records the start in the cluster, or loads an active rotation.
func (r *rotation) begin(ctx context.Context) error {
	if r.state.Active() {
		return r.load(ctx)
	}
	if open, err := r.ready(ctx); err != nil || len(open) > 0 {
		return errors.Join(err, refusedBy(open))
	}
	if r.auto != nil { // the old root signs the trust records
		if _, err := pki.OpenRoot(r.dir, ""); err != nil {
			return err
		}
	}
	var err error
	if r.files, err = pki.StartRotation(ctx, r.dir, time.Now()); err != nil {
		return err
	}
	if r.state.New == r.files.New && r.state.Phase == api.RotateDone {
		return nil // the last run was killed before its cleanup
	}
	r.state = api.Rotation{Old: r.files.Old, New: r.files.New}
	return r.advance(ctx, api.RotateTrust)
}

func refusedBy(open []string) error {
	if len(open) == 0 {
		return nil
	}
	return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New(strings.Join(open, "\n"))), "nothing was done")
}

// runPhase performs the idempotent step of a phase, and waits for the gate of the next phase.
func (r *rotation) runPhase(ctx context.Context, phase string, do func(context.Context) error, open func(context.Context) ([]string, error)) error {
	if r.auto != nil {
		do, open = r.autoPhase(do, open)
	}
	if err := do(ctx); err != nil {
		return err
	}
	return r.awaitGate(ctx, phase, open)
}

// awaitGate waits until open names no obstacle, and pauses the rotation if that takes too long.
func (r *rotation) awaitGate(ctx context.Context, phase string, open func(context.Context) ([]string, error)) error {
	begun, printed := time.Now(), ""
	blocked := begun // start of the wait for an obstacle other than the soak
	for {
		left, err := open(ctx)
		if err == nil && len(left) == 0 {
			r.a.Notef("%s: all members are through, after %s", phase, time.Since(begun).Round(time.Millisecond))
			return nil
		}
		if err != nil {
			left = []string{err.Error()} // may be temporary
		}
		if now := strings.Join(left, "; "); now != printed && time.Since(begun) > 2*time.Second {
			printed = now
			r.a.Notef("%s: waiting: %s", phase, now)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if phase == api.RotateSoak && !r.cleanSince.IsZero() {
			blocked = time.Now()
		}
		// The second limit ends a soak that a client with an old certificate keeps restarting.
		if time.Since(blocked) > r.timeout || time.Since(begun) > r.timeout+r.soak {
			return shell.WithHint(shell.WithCode(shell.ExitPaused, fmt.Errorf("paused in phase %s: %s", phase, strings.Join(left, "; "))),
				"the cluster serves as before; fix the cause and run the command again, or run tidal certs rotate rollback")
		}
		select {
		case <-time.After(rotateInterval):
		case <-ctx.Done():
		}
	}
}

func (r *rotation) advance(ctx context.Context, phase string) error {
	next := api.Rotation{Old: r.state.Old, New: r.state.New, Phase: phase}
	if err := r.cl.Rotate(ctx, next); err != nil {
		return fmt.Errorf("enter phase %s: %w", phase, err)
	}
	r.state = next
	return nil
}

func (r *rotation) finish() error {
	retired, err := pki.RetireAuthority(r.dir)
	if err != nil {
		return err
	}
	if r.format == shell.FormatJSON {
		return r.a.WriteJSON(r.state)
	}
	word := "the new root is trusted alone"
	if r.state.Phase == api.RotateUndone {
		word = "the old authority is restored"
	}
	if _, err = fmt.Fprintf(r.a.Stdout, "%s: %s\n", r.state.Phase, word); err != nil {
		return err
	}
	if retired != "" {
		r.a.Notef("the retired authority is in %s: delete it", retired)
	}
	return r.lint()
}

// lint prints the findings for the new trust bundle: the new authority may have been made by
// an older release, which began the rotation.
func (r *rotation) lint() error {
	found, err := pki.Lint(bundleFile(r.dir), time.Now())
	for _, f := range found {
		r.a.Notef("note: %s: %s; %s", f.Where, f.What, f.Fix)
	}
	return err
}

func (r *rotation) nothing(context.Context) error { return nil }

func (r *rotation) startFiles(ctx context.Context) (err error) {
	r.files, err = pki.StartRotation(ctx, r.dir, time.Now())
	return err
}

func (r *rotation) switchFiles(ctx context.Context) (err error) {
	if err = learnRevoked(ctx, r.cl, r.dir); err != nil {
		return err
	}
	r.files, err = pki.SwitchAuthority(ctx, r.dir, time.Now())
	return err
}

func (r *rotation) endTrust(ctx context.Context) (err error) {
	if err = r.noteUnseen(ctx); err != nil {
		return err
	}
	r.files, err = pki.EndTrust(ctx, r.dir, time.Now())
	return err
}

// rollback undoes a rotation.
func (r *rotation) rollback(ctx context.Context) error {
	if !r.state.Active() {
		return shell.WithCode(shell.ExitRefused, errors.New("no rotation is under way"))
	}
	if r.state.Phase == api.RotateDrop {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("the old root is being dropped: there is no way back to it")), "tidal certs rotate completes the rotation; rotate again afterwards if needed")
	}
	if err := r.load(ctx); err != nil {
		return r.abandon(ctx, err)
	}
	r.delivers = r.auto == nil
	if r.state.Phase != api.RotateUndo {
		if err := r.advance(ctx, api.RotateUndo); err != nil {
			return err
		}
	}
	undo := func(ctx context.Context) (err error) {
		if err = learnRevoked(ctx, r.cl, r.dir); err != nil {
			return err
		}
		r.files, err = pki.UndoRotation(ctx, r.dir, time.Now())
		return err
	}
	if err := r.runPhase(ctx, api.RotateUndo, undo, r.usesOld); err != nil {
		return err
	}
	end := func(ctx context.Context) (err error) {
		r.files, err = pki.EndUndo(ctx, r.dir, time.Now())
		return err
	}
	if err := r.runPhase(ctx, api.RotateUndo, end, r.trustsOldAlone); err != nil {
		return err
	}
	if err := r.advance(ctx, api.RotateUndone); err != nil {
		return err
	}
	return r.finish()
}

// abandon ends a rotation without its directory, if no member trusts its new root. Otherwise it returns notHere, the
// reason why the directory is not the rotation's.
func (r *rotation) abandon(ctx context.Context, notHere error) error {
	if !errors.Is(notHere, fs.ErrNotExist) && shell.CodeOf(notHere) != shell.ExitRefused {
		return notHere
	}
	all, open, err := r.members(ctx)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(all, func(m *member) bool { return m.trusts(r.state.New) }):
		return notHere
	case len(open) > 0:
		return refusedBy(open)
	}
	for _, phase := range []string{api.RotateUndo, api.RotateUndone} {
		if err = r.advance(ctx, phase); err != nil {
			return err
		}
	}
	if r.format == shell.FormatJSON {
		return r.a.WriteJSON(r.state)
	}
	_, err = fmt.Fprintf(r.a.Stdout, "%s: the rotation is abandoned, since no node trusts its root %.16s\n", r.state.Phase, r.state.New)
	return err
}

// rotationStep is a phase in the output of --dry-run.
type rotationStep struct {
	Phase string `json:"phase"`
	Does  string `json:"does"`
	Until string `json:"until"` // condition for the next phase
}

// plan prints the phases and current obstacles, for --dry-run.
func (r *rotation) plan(ctx context.Context) error {
	open, err := r.obstacles(ctx)
	if err != nil {
		return err
	}
	steps := []rotationStep{
		{api.RotateTrust, "a new authority beside ca/, its root added to bundle.crt", "every member trusts both roots"},
		{api.RotateIssue, "the new authority in ca/, every certificate signed anew with its key", "recent clients and then every member use their new ones"},
		{api.RotateSoak, "nothing", "no connection is open or made with a certificate of the old authority, for " + r.soak.String()},
		{api.RotateDrop, "the old root out of bundle.crt", "no member trusts it"},
	}
	if r.format == shell.FormatJSON {
		err = r.a.WriteJSON(struct {
			api.Rotation

			Steps   []rotationStep `json:"steps"`
			Waiting []string       `json:"waiting"`
		}{r.state, steps, append([]string{}, open...)})
	} else {
		err = r.printPlan(steps, open)
	}
	if err == nil && len(open) > 0 {
		err = shell.WithCode(shell.ExitRefused, fmt.Errorf("the rotation is blocked; obstacles: %d", len(open)))
	}
	return err
}

func (r *rotation) printPlan(steps []rotationStep, open []string) error {
	for i, s := range steps {
		if _, err := fmt.Fprintf(r.a.Stdout, "%d. %s: %s; until %s\n", i+1, s.Phase, s.Does, s.Until); err != nil {
			return err
		}
	}
	if r.state.Active() {
		r.a.Notef("a rotation is in phase %s, and would go on from there", r.state.Phase)
	}
	for _, o := range open {
		r.a.Notef("in the way: %s", o)
	}
	return nil
}

// obstacles lists the obstacles to the current phase, or to a new rotation.
func (r *rotation) obstacles(ctx context.Context) ([]string, error) {
	if !r.state.Active() {
		return r.ready(ctx)
	}
	if err := r.load(ctx); err != nil {
		return nil, err
	}
	if r.auto != nil {
		if open, err := r.autoObstacles(ctx); err != nil || len(open) > 0 || r.state.Phase == api.RotateIssue {
			return open, err
		}
	}
	switch r.state.Phase {
	case api.RotateTrust:
		return r.trustsBoth(ctx)
	case api.RotateIssue:
		return r.usesNew(ctx)
	case api.RotateSoak:
		return r.noOldConnection(ctx)
	case api.RotateUndo:
		return r.usesOld(ctx)
	}
	return r.trustsNewAlone(ctx)
}

// status prints the progress of a rotation.
func (r *rotation) status(ctx context.Context) error {
	var open []string
	if r.state.Active() {
		var err error
		if open, err = r.obstacles(ctx); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if r.format == shell.FormatJSON {
		return r.a.WriteJSON(struct {
			api.Rotation

			Waiting []string `json:"waiting"`
		}{r.state, append([]string{}, open...)})
	}
	if r.state.Phase == "" {
		_, err := fmt.Fprintln(r.a.Stdout, "there never was a rotation")
		return err
	}
	if _, err := fmt.Fprintf(r.a.Stdout, "phase %s, from root %.16s to root %.16s, by %s\n", r.state.Phase, r.state.Old, r.state.New, shell.OrDash(r.state.By)); err != nil {
		return err
	}
	for _, o := range open {
		r.a.Notef("waiting: %s", o)
	}
	if r.state.Phase == api.RotateIssue || r.state.Phase == api.RotateSoak {
		return r.noteUnseen(ctx)
	}
	return nil
}
