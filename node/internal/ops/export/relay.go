package export

import (
	"context"
	"fmt"
	"iter"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// closeTimeout bounds the call that releases a cursor. If it fails, the cursor expires.
const closeTimeout = time.Second

// relayed is a snapshot of another node's replica.
type relayed struct {
	node string
	ask  func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
	part wire.ExportPart // the last one received

	extended bool // of every call
	terms    []api.LeaseTerm
}

// open fetches the parts with leases, and the first with rows.
func (r *relayed) open(ctx context.Context, call wire.ExportCall) error {
	for {
		if err := r.fetch(ctx, call); err != nil || len(r.part.Terms) == 0 {
			return err
		}
		r.terms = append(r.terms, r.part.Terms...)
		call = wire.ExportCall{Cursor: r.part.Cursor}
	}
}

func (r *relayed) Terms() []api.LeaseTerm { return r.terms }

// fetch replaces the current part.
func (r *relayed) fetch(ctx context.Context, call wire.ExportCall) error {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	call.Extended = r.extended
	answer, err := r.ask(ctx, r.node, wire.MethodExport, wire.AppendExportCall(nil, call))
	if err != nil {
		return err
	}
	part, err := wire.DecodeExportPart(answer)
	if err == nil {
		r.part = part
	}
	return err
}

func (r *relayed) Rows(ctx context.Context) iter.Seq2[api.Change, error] {
	return func(yield func(api.Change, error) bool) {
		for {
			for _, row := range r.part.Rows {
				if !yield(row, nil) {
					return
				}
			}
			if r.part.Cursor == 0 {
				return
			}
			if err := r.fetch(ctx, wire.ExportCall{Cursor: r.part.Cursor}); err != nil {
				yield(api.Change{}, fmt.Errorf("read from node %s: %w", r.node, err))
				return
			}
		}
	}
}

func (r *relayed) Close(ctx context.Context) {
	if r.part.Cursor == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout) // the client may have left
	defer cancel()
	_, _ = r.ask(ctx, r.node, wire.MethodExport, wire.AppendExportCall(nil, wire.ExportCall{Cursor: r.part.Cursor, Close: true}))
}
