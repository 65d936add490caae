package system

import (
	"context"

	"tidal/roll/internal/inputs"
	"tidal/roll/pending"
)

// InputSource is implemented by a Cluster that knows what its nodes read when they start.
type InputSource interface {
	// PendingChanges returns what the restart of a running node would load. It logs in to the node's machine.
	PendingChanges(ctx context.Context, node inputs.Node) pending.Look
}
