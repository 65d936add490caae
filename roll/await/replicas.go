package await

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
)

// quickMove is the time for which the command asks for no cause of a delay: that makes all nodes report.
const quickMove = 5 * time.Second

// ReplicaMove is the move of a replica between two nodes, with the longest time to wait for it.
type ReplicaMove struct {
	From, To string
	Wait     time.Duration
}

// Move polls until the move is done, and prints its progress.
func Move(ctx context.Context, notes phrase.Notes, cl *client.Client, table api.Table, m ReplicaMove) (api.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, m.Wait)
	defer cancel()
	name := table.Name
	printed := ""
	began := time.Now()
	t := time.NewTicker(MoveInterval)
	defer t.Stop()
	arrives := func(r api.Replica) bool { return r.Node == m.To && !r.Leaving }

	for !moved(table, m) {
		progress := progressOf(table, m.To)
		if time.Since(began) > quickMove {
			if !slices.ContainsFunc(table.Replicas, arrives) {
				err := fmt.Errorf("the move of table %s to node %s was given up", name, m.To)
				return table, fault.WithHint(fault.WithCode(fault.NotReady, err), "`tidal events` shows the cause")
			}
			progress += waitOf(ctx, cl, name)
		}

		if progress != printed {
			notes.Notef("table %s: %s", name, progress)
			printed = progress
		}

		select {
		case <-t.C:
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.Canceled) {
				return table, ctx.Err()
			}
			return table, fault.WithHint(fault.WithCode(fault.NotReady, fmt.Errorf("the replica of table %s is not on %s within %s: %s", name, m.To, m.Wait, printed)),
				"the move continues: tidal tables show "+name)
		}

		now, err := cl.Table(ctx, name)
		if err != nil && ctx.Err() == nil {
			return table, fmt.Errorf("get the progress of the move of table %s: %w", name, err)
		}
		if err == nil {
			table = now
		}
	}
	return table, nil
}

func moved(t api.Table, m ReplicaMove) bool {
	there := false
	for _, r := range t.Replicas {
		if r.Node == m.From {
			return false
		}
		there = there || (r.Node == m.To && r.Voter && !r.Leaving)
	}
	return there
}

// waitOf returns the cause, after a semicolon, if a table's move makes no progress, and otherwise "".
func waitOf(ctx context.Context, cl *client.Client, table string) string {
	b, err := cl.Balance(ctx)
	switch {
	case api.CodeOf(err) == api.CodeNotReady:
		return "; " + api.AsError(err).Message
	case err != nil: // the next poll of the table reports other errors
		return ""
	}
	if i := slices.IndexFunc(b.Moves, func(m api.Transfer) bool { return m.Table == table && m.Waiting != "" }); i >= 0 {
		return "; " + b.Moves[i].Waiting
	}
	return ""
}

// progressOf describes the progress of the new replica.
func progressOf(t api.Table, to string) string {
	for _, r := range t.Replicas {
		switch {
		case r.Node != to:
		case r.Voter:
			return "the replica on " + to + " is a voter"
		case r.Lag != nil:
			return fmt.Sprintf("the replica on %s lacks %s", to, plural.Count(*r.Lag, "entry"))
		default:
			return "the replica on " + to + " catches up"
		}
	}
	return "the move is decided"
}

// ResizeLeft returns the progress of a table towards n replicas, or "" once it has them.
func ResizeLeft(ctx context.Context, cl *client.Client, name string, n int) (string, error) {
	b, err := cl.Balance(ctx) // first: it brings the node's metadata up to date
	if err != nil {
		return "", err
	}
	t, err := cl.Table(ctx, name)
	switch {
	case err != nil:
		return "", err
	case t.Moving == "" && len(t.Replicas) == n:
		return "", nil
	case t.Moving == "":
		return "", &poll.FinalError{Err: fault.WithCode(fault.Refused, fmt.Errorf("another command has set the replica count of table %s to %d", name, len(t.Replicas)))}
	}
	b.Moves = slices.DeleteFunc(b.Moves, func(m api.Transfer) bool { return m.Table != name })
	voters := len(slices.DeleteFunc(t.Replicas, func(r api.Replica) bool { return !r.Voter }))
	return strings.Join(append([]string{fmt.Sprintf("table %s: replica count %d, changing to %d", name, voters, n)}, MoveDetails(&b)...), "; "), nil
}
