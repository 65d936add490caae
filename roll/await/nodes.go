package await

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/roll/contexts"
	"tidal/roll/store"
)

// NodeInterval is the interval for polling a node.
const NodeInterval = 100 * time.Millisecond

// Condition is a state that nodes are to reach.
type Condition struct {
	Client   *client.Client
	Name     string                       // as in "not ready"
	Missing  func(*api.MemberView) string // returns why a node fails the condition, or ""
	Nodes    []string                     // none: every node
	Replicas bool                         // the nodes' replicas must also have caught up
}

// Check returns an error that lists the unmet parts of the condition, or nil.
func (c *Condition) Check(ctx context.Context) error {
	o, err := c.Client.Overview(ctx, api.TableQuery{})
	_, mixed := errors.AsType[*client.MixedClustersError](err)
	switch code := api.CodeOf(err); {
	case contexts.Expired(err):
		return err // nodes load renewed files within seconds
	case mixed || errors.Is(err, client.ErrTLS) || code == api.CodeForbidden || code == api.CodeUnauthorized:
		return &poll.FinalError{Err: err} // waiting does not help
	case err != nil:
		return err
	}

	var missing []string
	if o.Status.ClusterID.IsZero() {
		missing = append(missing, "node "+o.Status.Node+" is in no cluster yet: "+phrase.OrDash(o.Status.Waiting))
	}
	for _, n := range c.Nodes {
		if !slices.ContainsFunc(o.Members, func(v api.MemberView) bool { return v.Node == n }) {
			missing = append(missing, "node "+n+" is not a member")
		}
	}
	for i := range o.Members {
		v := &o.Members[i]
		if !c.concerns(v.Node) {
			continue
		}
		if why := c.Missing(v); why != "" {
			missing = append(missing, "node "+v.Node+": "+why)
		}
	}

	if len(missing) > 0 {
		return fmt.Errorf("not %s: %s", c.Name, strings.Join(missing, "; "))
	}
	if c.Replicas {
		return c.checkReplicas(ctx)
	}
	return nil
}

// checkReplicas demands that the nodes' voters have applied what their owners have committed. A node stays
// ready when a replica falls behind, so this takes the verdict of a roll.
func (c *Condition) checkReplicas(ctx context.Context) error {
	cluster := store.Cluster{Client: c.Client}
	v, err := cluster.View(ctx)
	if err != nil {
		return err
	}
	for _, t := range v.Tables {
		for _, r := range t.Replicas {
			if !r.Level && c.concerns(r.Node) {
				return fmt.Errorf("not %s: node %s: its replica of table %s is behind, or the table has no owner", c.Name, r.Node, t.Name)
			}
		}
	}
	return nil
}

func (c *Condition) concerns(node string) bool {
	return len(c.Nodes) == 0 || slices.Contains(c.Nodes, node)
}

// LacksReady returns the reasons that a node is not ready, or "".
func LacksReady(v *api.MemberView) string {
	return cmp.Or(unmet(v, func(api.Reason) bool { return true }), v.Why)
}

// NotCaughtUp returns the reasons that a node has not caught up, or "".
func NotCaughtUp(v *api.MemberView) string {
	return unmet(v, func(r api.Reason) bool { return r.Code != "draining" && r.Code != "isolated" })
}

// unmet returns the reasons in a node's /health that counts selects.
func unmet(v *api.MemberView, counts func(api.Reason) bool) string {
	switch {
	case v.Lease == nil, v.State == api.MemberDown:
		return v.Why
	case v.Local == nil && v.Error != "":
		return v.Error
	case v.Local == nil:
		return "another process of the node answers at its address"
	}
	var why []string
	for i := range v.Local.Reasons {
		if r := &v.Local.Reasons[i]; counts(*r) {
			why = append(why, r.String())
		}
	}
	return strings.Join(why, ", ")
}
