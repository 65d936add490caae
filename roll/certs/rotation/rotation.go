package rotation

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

const (
	pollInterval  = 300 * time.Millisecond // for polling the nodes' progress
	deliveryRetry = 5 * time.Second        // after a node has refused a file

	lastingObstacle = 2 * reconnectTime // after which an obstacle is worth printing
	longestSilence  = 30 * time.Second  // of a wait that no printed obstacle explains
)

// Options configure a Rotation.
type Options struct {
	Cluster authority.Cluster
	Dir     string // of the certificates
	Notes   phrase.Notes
	// Force waits neither for members that are down, nor for clients that are not connected.
	Force   bool
	Timeout time.Duration // for each phase, not counting the soak
	// Soak is the time for which both roots stay after the last connection under the old one.
	Soak time.Duration
	// Rekey replaces the private keys in the directory, and those of the nodes with automatic certificates.
	Rekey bool
	Allow []string // further domains for the new authority
}

// Rotation drives the rotation of an authority, from the state in the cluster and in the directory.
type Rotation struct {
	o          Options
	files      pki.Rotation
	state      api.Rotation
	cleanSince time.Time // start of the time without connections under the old authority

	auto     *autoRotation             // nil unless certificates are automatic
	lost     bool                      // the old authority is lost, and the directory has only the new one
	delivers bool                      // gates give the nodes the files that they lack
	failed   map[string]failedDelivery // by node

	watch       connectionWatch
	updateAsked map[string]time.Time // when each node was last asked to update its configured files
	isPreview   bool                 // the gates are asked once, and nothing waits for them
}

// Result is the end of a rotation or of its rollback.
type Result struct {
	// Retired is the folder with the authority that is of no more use; "" if there is none.
	Retired string
	// Abandoned says that the rollback ended a rotation without its directory.
	Abandoned bool
	// Rekeyed says that the rotation has replaced the keys, and Lost that it has replaced a lost authority.
	Rekeyed, Lost bool
	// Bridged says that the nodes' files let clients with the old bundle verify them.
	Bridged bool
}

// failedDelivery is a node's last refusal of a file.
type failedDelivery struct {
	file string
	at   time.Time
	err  error
}

// Open reads the state of a cluster's rotation, and changes nothing.
func Open(ctx context.Context, o Options) (*Rotation, error) {
	r := &Rotation{o: o, failed: map[string]failedDelivery{}, updateAsked: map[string]time.Time{}}
	r.watch.lastOpen = map[string]time.Time{}
	var err error
	if r.state, err = o.Cluster.Rotation(ctx); err != nil {
		return nil, fmt.Errorf("get the state of the rotation: %w", err)
	}
	return r, r.loadAuto(ctx)
}

// State returns the state that the cluster has stored.
func (r *Rotation) State() api.Rotation { return r.state }

// load reads the rotation's files, and refuses those of another rotation. If the directory has the new root and not the
// old one, it only sets r.lost.
func (r *Rotation) load(ctx context.Context) error {
	if r.auto != nil && !authority.HasRoot(r.o.Dir, r.state.Old) && authority.HasRoot(r.o.Dir, r.state.New) {
		r.lost = true
		return nil
	}

	var err error
	r.files, err = pki.RotationIn(ctx, r.o.Dir, time.Now())
	if err == nil && r.state.Active() && (r.files.Old != r.state.Old || r.files.New != r.state.New) {
		return fault.WithCode(fault.Refused, fmt.Errorf("%s holds a rotation to root %.16s, and the cluster is in one to root %.16s", r.o.Dir, r.files.New, r.state.New))
	}
	return err
}

// Forward runs the remaining phases of a rotation.
func (r *Rotation) Forward(ctx context.Context) (Result, error) {
	if r.state.Phase == api.RotateUndo && !r.replacesLost() {
		return Result{}, fault.WithHint(fault.WithCode(fault.Refused, errors.New("the rotation is being undone")), "tidal certs rotate rollback continues the rollback")
	}

	if err := r.begin(ctx); err != nil {
		return Result{}, err
	}
	r.delivers = r.auto == nil

	// Each phase changes the directory, and then waits at a gate until the members are ready for the next. The cluster
	// records the next phase only after that, so a repeated command skips the completed phases and repeats the open
	// one.
	steps := []struct {
		phase, next string
		do          func(context.Context) error
		open        gate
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
			return Result{}, err
		}
		if err := r.advance(ctx, s.next); err != nil {
			return Result{}, err
		}
	}
	return r.finish()
}

// begin creates the new authority and records the start in the cluster, or loads an active rotation.
func (r *Rotation) begin(ctx context.Context) error {
	if r.state.Active() && !r.replacesLost() {
		return r.resume(ctx)
	}

	if open, err := r.ready(ctx); err != nil || len(open) > 0 {
		return errors.Join(err, refusedBy(open))
	}
	if err := r.mayRekey(ctx); err != nil {
		return err
	}
	if r.auto != nil { // the old root signs the trust records
		if _, err := pki.OpenRoot(r.o.Dir, ""); err != nil {
			return err
		}
	}
	if r.replacesLost() {
		return r.beginAfterLoss(ctx)
	}

	// The directory gets the new authority first, because the cluster records the fingerprints of both roots.
	if err := r.startFiles(ctx); err != nil {
		return err
	}
	if r.state.New == r.files.New && r.state.Phase == api.RotateDone {
		return nil // the last run was killed before its cleanup
	}

	r.state = api.Rotation{Old: r.files.Old, New: r.files.New}
	if err := r.askRekey(); err != nil {
		return err
	}
	return r.advance(ctx, api.RotateTrust)
}

// resume loads an active rotation, and refuses options that come too late.
func (r *Rotation) resume(ctx context.Context) error {
	if err := r.load(ctx); err != nil {
		return err
	}
	if err := r.mayRekey(ctx); err != nil {
		return err
	}
	if len(r.o.Allow) > 0 {
		if err := r.startFiles(ctx); err != nil {
			return err
		}
	}
	return r.askRekey()
}

func refusedBy(open []string) error {
	if len(open) == 0 {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Refused, errors.New(strings.Join(open, "\n"))), "nothing was done")
}

// runPhase performs the idempotent step of a phase, and waits for the gate of the next phase.
func (r *Rotation) runPhase(ctx context.Context, phase string, do func(context.Context) error, open gate) error {
	if r.auto != nil {
		do, open = r.autoPhase(do, open)
	}
	if err := do(ctx); err != nil {
		return err
	}
	return r.awaitGate(ctx, phase, open)
}

// awaitGate waits until open names no obstacle, and pauses the rotation if that takes too long.
func (r *Rotation) awaitGate(ctx context.Context, phase string, open gate) error {
	begun := time.Now()
	waits := waitLog{notes: r.o.Notes, phase: phase, explained: begun, firstSeen: map[string]time.Time{}, printed: map[string]bool{}}
	blocked := begun // start of the wait for an obstacle other than the soak

	for {
		left, err := open(ctx)
		if err == nil && len(left) == 0 {
			r.o.Notes.Notef("%s: finished on all nodes after %s", phase, time.Since(begun).Round(time.Millisecond))
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			left = []string{err.Error()} // may be temporary
		}
		waits.note(left)

		// The time of an undisturbed soak does not count against the timeout.
		if phase == api.RotateSoak && !r.cleanSince.IsZero() {
			blocked = time.Now()
		}
		// The second limit ends a soak that a client with an old certificate keeps restarting.
		if time.Since(blocked) > r.o.Timeout || time.Since(begun) > r.o.Timeout+r.o.Soak {
			return r.pause(phase, left)
		}
		sleep.For(ctx, pollInterval)
	}
}

// waitLog prints each obstacle of a phase once, on a line of its own.
type waitLog struct {
	notes     phrase.Notes
	phase     string
	explained time.Time // when a printed obstacle was last present
	firstSeen map[string]time.Time
	printed   map[string]bool
}

// note prints those of the present obstacles that have lasted. The others end by themselves, such as the connections that
// this command has made with its old certificate, and would only send the operator on an errand.
func (l *waitLog) note(obstacles []string) {
	// The text of an error can differ each time, so that no obstacle seems to last.
	isOverdue := time.Since(l.explained) > longestSilence

	for _, obstacle := range obstacles {
		if l.firstSeen[obstacle].IsZero() {
			l.firstSeen[obstacle] = time.Now()
		}
		hasLasted := time.Since(l.firstSeen[obstacle]) > lastingObstacle
		if !l.printed[obstacle] && (hasLasted || isOverdue) {
			l.printed[obstacle] = true
			l.notes.Notef("%s: waiting: %s", l.phase, obstacle)
		}
		if l.printed[obstacle] {
			l.explained = time.Now()
		}
	}
}

// pause returns the error of a phase whose obstacles stay.
func (r *Rotation) pause(phase string, obstacles []string) error {
	hint := "the cluster serves as before; fix the cause and run the command again"
	if !r.lost && !r.rekeys() && phase != api.RotateDrop {
		hint += ", or run tidal certs rotate rollback"
	}
	err := fmt.Errorf("paused in phase %s: %s", phase, strings.Join(obstacles, "; "))
	return fault.WithHint(fault.WithCode(fault.Paused, err), hint)
}

// advance records in the cluster that the rotation has entered a phase.
func (r *Rotation) advance(ctx context.Context, phase string) error {
	next := api.Rotation{Old: r.state.Old, New: r.state.New, Phase: phase}
	if err := r.o.Cluster.Rotate(ctx, next); err != nil {
		return fmt.Errorf("enter phase %s: %w", phase, err)
	}
	r.state = next
	return nil
}

func (r *Rotation) finish() (Result, error) {
	retired, err := pki.RetireAuthority(r.o.Dir)
	result := Result{Retired: retired, Rekeyed: r.rekeyState() == rekeyDone, Lost: r.lost, Bridged: r.files.HasBridge}
	return result, errors.Join(err, r.forgetRekey())
}

func (r *Rotation) nothing(context.Context) error { return nil }

func (r *Rotation) startFiles(ctx context.Context) (err error) {
	if r.lost {
		return nil
	}
	r.files, err = pki.StartWiderRotation(ctx, r.o.Dir, r.o.Allow, time.Now())
	if err == nil && r.auto == nil { // with automatic certificates, the trust record has the bridge
		r.files, err = pki.CrossSign(ctx, r.o.Dir, time.Now())
	}
	return err
}

// switchFiles is the step of the phase issue. It learns the cluster's revocations first, so that the new authority does
// not certify a revoked holder again.
func (r *Rotation) switchFiles(ctx context.Context) (err error) {
	if err = authority.LearnRevoked(ctx, r.o.Cluster, r.o.Dir); err != nil {
		return err
	}
	if !r.lost {
		if r.files, err = pki.SwitchAuthority(ctx, r.o.Dir, time.Now()); err != nil {
			return err
		}
	}
	return r.rekey(ctx)
}

func (r *Rotation) endTrust(ctx context.Context) (err error) {
	if err = r.NoteUnseen(ctx); err != nil {
		return err
	}
	if r.lost {
		return r.dropLostRoots(ctx)
	}
	r.files, err = pki.EndTrust(ctx, r.o.Dir, time.Now())
	return err
}

// Obstacles lists the obstacles to the current phase, or to a new rotation.
func (r *Rotation) Obstacles(ctx context.Context) ([]string, error) {
	if err := r.mayRekey(ctx); err != nil {
		return nil, err
	}

	r.isPreview = true
	r.o.Force = r.o.Force && r.state.Phase != api.RotateSoak // in that phase it would revoke keys
	if !r.state.Active() || r.replacesLost() {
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

// Rollback undoes a rotation.
func (r *Rotation) Rollback(ctx context.Context) (Result, error) {
	if !r.state.Active() {
		return Result{}, fault.WithCode(fault.Refused, errors.New("no rotation is under way"))
	}
	if r.state.Phase == api.RotateDrop {
		return Result{}, fault.WithHint(fault.WithCode(fault.Refused, errors.New("the old root is being dropped: there is no way back to it")), "tidal certs rotate completes the rotation; rotate again afterwards if needed")
	}

	if err := r.load(ctx); err != nil {
		return Result{Abandoned: true}, r.abandon(ctx, err)
	}
	if r.lost {
		return Result{}, fault.WithHint(fault.WithCode(fault.Refused, errors.New("the old authority is lost: there is no way back to it")), "tidal certs rotate completes the rotation")
	}

	if err := r.undo(ctx); err != nil {
		return Result{}, err
	}
	return r.finish()
}

// undo retraces a rotation in reverse order. The members keep trusting the new root until nobody uses a certificate
// under it, and only then is it removed.
func (r *Rotation) undo(ctx context.Context) error {
	r.delivers = r.auto == nil
	if r.state.Phase != api.RotateUndo {
		if err := r.advance(ctx, api.RotateUndo); err != nil {
			return err
		}
	}
	if err := r.runPhase(ctx, api.RotateUndo, r.undoFiles, r.usesOld); err != nil {
		return err
	}
	if err := r.runPhase(ctx, api.RotateUndo, r.endUndo, r.trustsOldAlone); err != nil {
		return err
	}
	return r.advance(ctx, api.RotateUndone)
}

func (r *Rotation) undoFiles(ctx context.Context) (err error) {
	if err = authority.LearnRevoked(ctx, r.o.Cluster, r.o.Dir); err != nil {
		return err
	}
	r.files, err = pki.UndoRotation(ctx, r.o.Dir, time.Now())
	return err
}

func (r *Rotation) endUndo(ctx context.Context) (err error) {
	r.files, err = pki.EndUndo(ctx, r.o.Dir, time.Now())
	return err
}

// abandon ends a rotation without its directory, if no member trusts its new root. Otherwise it returns notHere, the
// reason why the directory is not the rotation's.
func (r *Rotation) abandon(ctx context.Context, notHere error) error {
	if !errors.Is(notHere, fs.ErrNotExist) && fault.CodeOf(notHere) != fault.Refused {
		return notHere
	}

	all, open, err := r.members(ctx)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(all, func(m *authority.Member) bool { return m.Trusts(r.state.New) }):
		return notHere
	case len(open) > 0:
		return refusedBy(open)
	}

	for _, phase := range []string{api.RotateUndo, api.RotateUndone} {
		if err = r.advance(ctx, phase); err != nil {
			return err
		}
	}
	return nil
}
