package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/poll"
)

const (
	readyInterval = 300 * time.Millisecond
	readyReport   = 5 * time.Second // between messages about what is missing
)

// awaitServing waits until the hosts' nodes serve, and says what is missing meanwhile.
func (j *job) awaitServing(ctx context.Context, cl Cluster, all []*host, timeout time.Duration) error {
	told := ""
	toldAt := time.Now()
	late := all
	err := poll.Until(ctx, timeout, readyInterval, func(ctx context.Context) error {
		o, err := cl.Overview(ctx, api.TableQuery{})
		if err == nil {
			late, err = notServing(o, all)
		}
		isNewObstacle := err != nil && ctx.Err() == nil && err.Error() != told
		if isNewObstacle && time.Since(toldAt) > readyReport {
			told = err.Error()
			toldAt = time.Now()
			j.Notef("waiting: %s", told)
		}
		return err
	})
	if len(late) == 0 || ctx.Err() != nil {
		return err
	}
	_ = onEach(late, func(h *host) error { // the logs are only a help
		log, runErr := h.run(ctx, "read its log", "journalctl --quiet --unit tidal --lines 5 --output cat")
		if runErr == nil {
			j.progress(h, "its log ends with\n"+strings.TrimSpace(log))
		}
		return runErr
	})
	return fault.WithHint(err, "all machines and this one must reach each other on TCP port "+Port+"; the nodes keep trying, and the command can be run again")
}

// notServing returns the hosts whose nodes do not serve, with an error that says why. A node in another zone is a final error.
func notServing(o *api.Overview, all []*host) (late []*host, _ error) {
	if o.Status.ClusterID.IsZero() {
		return all, errors.New("the cluster has not formed: " + cmp.Or(o.Status.Waiting, "the nodes are starting"))
	}
	var why []string
	for _, h := range all {
		i := slices.IndexFunc(o.Members, func(v api.MemberView) bool { return v.Node == h.id })
		reason := "it has not joined"
		if i >= 0 {
			v := &o.Members[i]
			if v.Lease != nil && v.Live && h.zone != "" && v.Lease.Zone != h.zone {
				err := fmt.Errorf("node %s has run before, and is not in zone %s: set node.zone in its %s, and restart it", h.id, h.zone, configFile)
				return nil, &poll.FinalError{Err: fault.WithCode(fault.Refused, err)}
			}
			if v.Local != nil && (v.State == api.MemberServing || v.State == api.MemberDraining) {
				continue
			}
			reason = cmp.Or(v.Why, v.Error, "it does not answer")
		}
		late = append(late, h)
		why = append(why, fmt.Sprintf("node %s: %s", h.id, reason))
	}
	if len(late) == 0 {
		return nil, nil
	}
	return late, errors.New(strings.Join(why, "; "))
}
