package await

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
)

// Removal waits until some nodes have left a cluster that had these members, and until the others know that.
func Removal(ctx context.Context, notes phrase.Notes, cl *client.Client, members []api.Member, nodes []string, timeout time.Duration) error {
	w := removalWatch{cl: cl, nodes: nodes, retired: map[string]bool{}}
	if err := Moves(ctx, notes, timeout, w.left); err != nil {
		return err
	}

	awaitForgotten(ctx, cl, members, nodes)
	return nil
}

// awaitForgotten waits until the remaining members have applied a removal, and so refuse the keys of its nodes. It skips
// a member that does not answer, which learns of the removal when it returns.
func awaitForgotten(ctx context.Context, cl *client.Client, members []api.Member, nodes []string) {
	const patience, interval = 3 * time.Second, 20 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	removed := func(m api.Member) bool { return slices.Contains(nodes, m.Node) }
	var asking sync.WaitGroup
	for _, m := range slices.DeleteFunc(slices.Clone(members), removed) {
		asking.Go(func() {
			for {
				s, err := cl.StatusOf(ctx, m.Address)
				if err != nil || !slices.ContainsFunc(s.Members, removed) || !sleep.For(ctx, interval) {
					return
				}
			}
		})
	}
	asking.Wait()
}

// removalWatch follows the removal of some nodes.
type removalWatch struct {
	cl      *client.Client
	nodes   []string
	retired map[string]bool // after that, a member of the same name is a new node
}

// left describes the remaining work, or returns "" once all nodes are removed.
func (w *removalWatch) left(ctx context.Context) (string, error) {
	b, err := w.cl.Balance(ctx)
	if err != nil {
		return "", err
	}
	var parts []string
	for _, node := range w.nodes {
		switch i := slices.IndexFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Node == node }); {
		case i < 0:
			w.retired[node] = true
		case b.Nodes[i].Leaving:
			w.retired[node] = b.Nodes[i].Retired
			parts = append(parts, Leaver(&b.Nodes[i]))
		case !w.retired[node]:
			return "", &poll.FinalError{Err: fault.WithCode(fault.Refused, fmt.Errorf("the removal of node %s was cancelled", node))}
		}
	}
	if len(parts) == 0 {
		return "", nil
	}
	return strings.Join(append(parts, MoveDetails(&b)...), "; "), nil
}
