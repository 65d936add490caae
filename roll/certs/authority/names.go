package authority

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

// Renamer changes the names of nodes. client.Client implements it.
type Renamer interface {
	Cluster
	ChangeNames(ctx context.Context, change api.NameChange) error
}

// ChangeNames changes the names in the nodes' automatic certificates, and waits until the live nodes serve those. It
// returns the other members.
func ChangeNames(ctx context.Context, cl Renamer, change api.NameChange, timeout time.Duration) (down []string, _ error) {
	renames, err := HasKeysLevel(ctx, cl)
	if err != nil {
		return nil, err
	}
	if !renames {
		return nil, fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("a running node gets other names only from feature level %d", KeysLevel)),
			"upgrade all nodes, and run `tidal cluster finalize` (it cannot be undone)")
	}
	if err = awaitEnrolled(ctx, cl, timeout); err != nil {
		return nil, err
	}
	err = cl.ChangeNames(ctx, change)
	if api.CodeOf(err) == api.CodeBadRequest { // the names are well formed, so the root excludes one
		err = fault.WithCode(fault.Refused, err)
	}
	if err != nil {
		return nil, fmt.Errorf("change the names: %w", err)
	}
	return AwaitNodes(ctx, cl, timeout, func(m *Member) bool {
		has := func(name string) bool { return slices.Contains(m.Certificates.Names, name) }
		lacks := func(name string) bool { return !has(name) }
		concerned := change.Node == "" || change.Node == m.Node
		return !concerned || (!slices.ContainsFunc(change.Add, lacks) && !slices.ContainsFunc(change.Remove, has))
	})
}
