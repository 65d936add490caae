package enrolment

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
)

// Key is an enrolled key or an open token.
type Key struct {
	api.Enrolment

	LastHandshake time.Time `json:"last_handshake,omitzero"` // as far as the live nodes know
}

// Keys returns the enrolled keys and the open tokens of a cluster with automatic certificates.
func Keys(ctx context.Context, cl *client.Client) ([]Key, error) {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return nil, err
	}
	nodes, err := authority.AskMembers(ctx, cl)
	if err != nil {
		return nil, err
	}

	last := map[string]time.Time{} // by key
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			if h.Last.After(last[h.Key]) {
				last[h.Key] = h.Last
			}
		}
	}

	keys := []Key{}
	for _, e := range r.Enrolled {
		keys = append(keys, Key{e, last[e.Key]})
	}
	return keys, nil
}

// ChangeNames changes the host names of the enrolled nodes, and waits until the live ones serve them.
func ChangeNames(ctx context.Context, notes phrase.Notes, cl *client.Client, change api.NameChange, timeout time.Duration) error {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return err
	}
	for _, name := range change.Remove {
		if !slices.ContainsFunc(r.Enrolled, func(e api.Enrolment) bool { return slices.Contains(e.Names, name) }) {
			return fault.WithHint(fmt.Errorf("no node has the name %s", name), "`tidal certs names list` shows the names")
		}
		notes.Notef("warning: clients that connect to %s will reject the new certificates", name)
	}

	down, err := authority.ChangeNames(ctx, cl, change, timeout)
	if err != nil {
		return err
	}
	notes.Notef("the nodes serve their new certificates; `tidal certs names list` shows the names")
	if len(down) > 0 {
		notes.Notef("these nodes are down, and will follow when they return: %s", strings.Join(down, ", "))
	}
	return nil
}
