package rotation

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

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
