package orders

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"tidal/node/api"
)

// Binaries are the binaries on this node's disk, identified by SHA-256.
type Binaries interface {
	List(ctx context.Context) (api.Programs, error)
	Check(ctx context.Context, sha256 string) (api.Program, error)
	Stage(ctx context.Context, sha256 string, content io.Reader) (api.Program, error)
}

// Programs lets admins list, check and upload this node's binaries.
type Programs struct {
	Self      api.Incarnation
	Binaries  Binaries // nil if the node cannot restart in place
	Plaintext bool
	Log       *slog.Logger
	Level     func() uint64 // returns the cluster's feature level
	// CheckConfig returns an error if the configuration of the next start does not fit the running node.
	CheckConfig func(context.Context) error
	// HasUnknownKey reports whether that configuration has a key that the running binary does not know.
	HasUnknownKey func() bool
}

// usable returns an error if this node's binary cannot be replaced remotely.
func (p Programs) usable() error {
	switch {
	case p.Binaries == nil:
		return &api.Error{Code: api.CodeConflict, Message: "this node cannot be restarted in place: its binary is not its own to replace", Hint: "stop and start its process"}
	case p.Plaintext:
		// In a plaintext cluster every local user is an admin.
		return &api.Error{
			Code: api.CodeConflict, Message: "a plaintext cluster takes no binaries: any local user could make it run any program",
			Hint: "put the binary where the old one is, and roll; or give the cluster certificates: tidal certs gen",
		}
	}
	return nil
}

// Programs implements server.Programs.
func (p Programs) Programs(ctx context.Context) (api.Programs, error) {
	if err := p.usable(); err != nil {
		return api.Programs{}, err
	}
	list, err := p.Binaries.List(ctx)
	list.Node = p.Self.Node
	list.Incarnation = p.Self
	return list, err
}

// CheckProgram implements server.Programs.
func (p Programs) CheckProgram(ctx context.Context, sha256 string) (api.Program, error) {
	installed := sha256 == "" && p.Binaries != nil // a restart runs this binary in a plaintext cluster too
	if err := p.usable(); err != nil && !installed {
		return api.Program{}, err
	}
	if err := p.CheckConfig(ctx); err != nil {
		return api.Program{}, err
	}
	found, err := p.Binaries.Check(ctx, sha256)
	if err != nil {
		refusal := CheckFailed("the binary fails its check: ", cmp.Or(checkLevel(found, p.Level()), err))
		if refusal.Cause == api.CauseCannotStart && p.HasUnknownKey() {
			refusal.Cause = api.CauseUnknownKey
		}
		return found, refusal
	}
	return found, nil
}

// StageProgram implements server.Programs.
func (p Programs) StageProgram(ctx context.Context, sha256 string, content io.Reader) (api.Program, error) {
	if err := p.usable(); err != nil {
		return api.Program{}, err
	}
	p.Log.InfoContext(ctx, "receiving a binary", "sha256", sha256)
	staged, err := p.Binaries.Stage(ctx, sha256, content)
	if err != nil {
		return staged, CheckFailed("the binary was not taken: ", cmp.Or(checkLevel(staged, p.Level()), err))
	}
	p.Log.InfoContext(ctx, "a binary is staged", "sha256", sha256, "version", staged.Version, "path", staged.Path)
	return staged, nil
}

// checkLevel returns an error if a binary is known to lack the cluster's feature level. The binary's
// own check says so too, but in words that are meant for a node which already runs it.
func checkLevel(binary api.Program, level uint64) error {
	bothAreKnown := binary.Levels != (api.Levels{}) && level != 0
	if !bothAreKnown || binary.Levels.Speaks(level) {
		return nil
	}
	return fmt.Errorf("it is release %s, which supports %s, and the cluster is at level %d", binary.Version, binary.Levels, level)
}

// CheckFailed returns the error for a binary that cannot run this node.
func CheckFailed(text string, err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	cause := api.CauseCannotStart
	if errors.Is(err, context.DeadlineExceeded) {
		cause = api.CauseCheckTimeout
	}
	return &api.Error{
		Code:    api.CodeCheckFailed,
		Cause:   cause,
		Message: text + err.Error(),
		Hint:    "the node keeps running unchanged; fix the cause and try again",
	}
}
