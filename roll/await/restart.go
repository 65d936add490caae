package await

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
)

// NodeReport fetches a node's current report. The phase is empty if the node does not answer.
func NodeReport(ctx context.Context, cl *client.Client, node string) (r api.NodeReport, err error) {
	all, err := cl.Nodes(ctx)
	if err != nil {
		return r, err
	}
	for _, n := range all {
		if n.Node == node && n.Lease != nil {
			r = api.NodeReport{
				Node: node, Incarnation: n.Lease.Incarnation, Phase: n.Phase, Draining: n.Lease.Draining, Owned: n.Owned,
				Claim: n.Claim, Certificates: n.Certificates,
			}
		}
	}
	if r.Node == "" {
		return r, fault.WithCode(fault.NotReady, errors.New("it has no lease any more"))
	}
	return r, nil
}

// Restart waits until a new incarnation of the node has a lease and is ready.
func Restart(ctx context.Context, cl *client.Client, was api.NodeReport, timeout time.Duration) error {
	begun := false
	return poll.Until(ctx, timeout, NodeInterval, func(ctx context.Context) error {
		now, err := memberNamed(ctx, cl, was.Node)
		if err != nil {
			return err
		}
		if l := now.Local; l != nil && l.Incarnation == was.Incarnation {
			if begun && l.Phase == "serving" {
				err = fault.WithCode(fault.NotReady, fmt.Errorf("node %s has cancelled its restart, and keeps serving", was.Node))
				return &poll.FinalError{Err: fault.WithHint(err, "`tidal events` shows the cause")}
			}
			begun = l.Phase == "drain"
		}
		if now.Lease == nil || now.Lease.Incarnation == was.Incarnation {
			return fmt.Errorf("the other nodes have not seen %s restart yet", was.Node)
		}
		if why := LacksReady(now); why != "" {
			return fmt.Errorf("node %s: %s", was.Node, why)
		}
		return nil
	})
}

// memberNamed returns a node's record with its own answer.
func memberNamed(ctx context.Context, cl *client.Client, node string) (*api.MemberView, error) {
	o, err := cl.Overview(ctx, api.TableQuery{})
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range o.Members {
		if o.Members[i].Node == node {
			return &o.Members[i], nil
		}
		names = append(names, o.Members[i].Node)
	}
	return nil, &poll.FinalError{Err: fault.WithHint(
		&api.Error{Code: api.CodeNodeNotFound, Message: "there is no node " + node + " in cluster " + o.Status.Cluster},
		"its nodes are "+strings.Join(names, ", "),
	)}
}
