package operate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/roll"
	"tidal/roll/store"
)

// ReadBinary reads the file of a new release.
func ReadBinary(ctx context.Context, path string) (*store.Binary, error) {
	return files.Interruptible(ctx, func() (*store.Binary, error) {
		b, err := store.ReadBinary(path)
		return b, fault.WithHint(fault.WithCode(fault.Config, err), "--binary takes the tidal executable of the new release")
	})
}

// requestedBinary reads the binary that a request names, and stores its hash in the options. It
// returns nil if the request names none.
func requestedBinary(ctx context.Context, request Request, o *roll.Options) (*store.Binary, error) {
	if request.binaryFile() == "" {
		return nil, nil
	}
	if o.Driver != roll.DriverInPlace {
		return nil, fault.WithHint(fault.Usagef("%s: --binary goes with --driver inplace, and not with %s", request.Origin, o.Driver),
			"install the new binary on every node, and roll with --upgrade-to")
	}
	b, err := ReadBinary(ctx, request.binaryFile())
	if err != nil {
		return nil, err
	}
	o.Binary = b.SHA256
	return b, nil
}

// Stage uploads a binary to every node and has it checked there, without a restart.
func (w *Session) Stage(ctx context.Context, b *store.Binary) ([]store.Staged, error) {
	nodes, err := w.cluster.binaries(w.Command)
	if err != nil {
		return nil, err
	}
	w.announce()
	v, err := w.cluster.View(ctx)
	if err != nil {
		return nil, fmt.Errorf("get the state of the cluster: %w", err)
	}
	var all []store.Staged
	if err = nodes.Stage(ctx, v.IDs(), b.SHA256, b, func(s store.Staged) { all = append(all, s) }); err != nil {
		return nil, fault.WithCode(fault.Refused, err)
	}
	slices.SortFunc(all, func(x, y store.Staged) int { return strings.Compare(x.Node, y.Node) })
	return all, nil
}
