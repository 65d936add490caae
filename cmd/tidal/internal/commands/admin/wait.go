package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

// WaitCommand returns `tidal wait`.
func WaitCommand(sh shell.App) *cli.Command {
	a := &app{sh}
	flags := func() []cli.Flag {
		return append(shell.ConnectFlags(),
			&cli.StringSliceFlag{Name: "node", Usage: "`NODE` to wait for (may be repeated)", DefaultText: "every node of the cluster"},
			shell.TimeoutFlag("time limit", time.Minute))
	}
	return &cli.Command{
		Name:  "wait",
		Usage: "wait until nodes are ready or have caught up",
		Description: "Queries each node directly, and keeps trying while the cluster is unreachable. After the timeout, the\n" +
			"exit code is 6 and the unmet conditions are listed.",
		Subcommands: []*cli.Command{
			{
				Name:   "ready",
				Usage:  "wait until nodes can take traffic: /health answers 200",
				Flags:  flags(),
				Action: func(c *cli.Context) error { return a.wait(c, "ready", lacksReady) },
			},
			{
				Name:   "level",
				Usage:  "wait until all replicas on the nodes have caught up, even on draining nodes",
				Flags:  flags(),
				Action: func(c *cli.Context) error { return a.wait(c, "level", notCaughtUp) },
			},
		},
	}
}

func (a *app) wait(c *cli.Context, what string, missing func(*api.MemberView) string) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	wanted := c.StringSlice("node")
	for _, n := range wanted {
		if err := api.CheckNode(n); err != nil {
			return shell.WithCode(shell.ExitUsage, err)
		}
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	w := waitCondition{cl: cl, what: what, missing: missing, nodes: wanted}
	return shell.WaitFor(c.Context, shell.Timeout(c), nodeInterval, w.check)
}

// waitCondition is a condition that `tidal wait` waits for.
type waitCondition struct {
	cl      *client.Client
	what    string
	missing func(*api.MemberView) string // returns why a node fails the condition, or ""
	nodes   []string                     // none: every node
}

// check returns an error that lists the unmet parts of the condition, or nil.
func (w *waitCondition) check(ctx context.Context) error {
	o, err := w.cl.Overview(ctx, api.TableQuery{})
	_, mixed := errors.AsType[*client.MixedClustersError](err)
	switch code := api.CodeOf(err); {
	case shell.Expired(err):
		return err // nodes load renewed files within seconds
	case mixed || errors.Is(err, client.ErrTLS) || code == api.CodeForbidden || code == api.CodeUnauthorized:
		return &shell.FinalError{Err: err} // waiting does not help
	case err != nil:
		return err
	}
	var missing []string
	if o.Status.ClusterID.IsZero() {
		missing = append(missing, "node "+o.Status.Node+" is in no cluster yet: "+shell.OrDash(o.Status.Waiting))
	}
	for _, n := range w.nodes {
		if !slices.ContainsFunc(o.Members, func(v api.MemberView) bool { return v.Node == n }) {
			missing = append(missing, "node "+n+" is not a member")
		}
	}
	for i := range o.Members {
		v := &o.Members[i]
		if len(w.nodes) > 0 && !slices.Contains(w.nodes, v.Node) {
			continue
		}
		if why := w.missing(v); why != "" {
			missing = append(missing, "node "+v.Node+": "+why)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("not %s: %s", w.what, strings.Join(missing, "; "))
	}
	return nil
}

// lacksReady returns the reasons that a node is not ready, or "".
func lacksReady(v *api.MemberView) string {
	return cmp.Or(unmet(v, func(api.Reason) bool { return true }), v.Why)
}

// notCaughtUp returns the reasons that a node has not caught up, or "".
func notCaughtUp(v *api.MemberView) string {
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
		return "another incarnation answers at its address"
	}
	var why []string
	for i := range v.Local.Reasons {
		if r := &v.Local.Reasons[i]; counts(*r) {
			why = append(why, r.String())
		}
	}
	return strings.Join(why, ", ")
}
