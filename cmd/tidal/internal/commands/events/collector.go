package events

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/view"
	"tidal/node/api"
	"tidal/node/client"
)

const answerTime = 2 * time.Second

// collector gathers the events of all members. Each node reports those of the cluster too, so it takes these from one.
type collector struct {
	cl      *client.Client
	members []api.Member
	after   map[string]string // the id of each node's last event
	witness string            // the node whose events of the cluster count
}

func (k *collector) findMembers(ctx context.Context) error {
	overview, err := k.cl.Overview(ctx, api.TableQuery{})
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	k.members = overview.Status.Members
	return nil
}

// collect returns the events since its last call, the oldest first. The error is that of view.Incomplete.
func (k *collector) collect(ctx context.Context) (all []api.Event, _ error) {
	answers := view.AskEach(ctx, k.members, answerTime, k.fetch)
	k.chooseWitness(answers)
	for _, a := range answers {
		for _, e := range a.Value {
			k.after[a.Node] = e.ID
			if e.Kind.OfNode() || a.Node == k.witness {
				all = append(all, e)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b api.Event) int { return a.Time.Compare(b.Time) })
	return all, view.Incomplete(answers)
}

func (k *collector) fetch(ctx context.Context, node, address string) (list []api.Event, _ error) {
	body, err := k.cl.Fetch(ctx, address, "/cluster/events?follow=false&after="+url.QueryEscape(k.after[node]))
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(body) {
		var e api.Event
		if err = json.Unmarshal(line, &e); err != nil {
			return nil, fmt.Errorf("read an event: %w", err)
		}
		list = append(list, e)
	}
	return list, nil
}

// chooseWitness keeps the witness while it answers. Otherwise it takes the node that remembers most. A node that has
// restarted comes last, because it reports the state that it has found as new.
func (k *collector) chooseWitness(answers []view.Answer[[]api.Event]) {
	usable := slices.DeleteFunc(slices.Clone(answers), func(a view.Answer[[]api.Event]) bool { return a.Err != nil })
	if steady := slices.DeleteFunc(slices.Clone(usable), k.hasRestarted); len(steady) > 0 {
		usable = steady
	}
	if len(usable) == 0 || slices.ContainsFunc(usable, func(a view.Answer[[]api.Event]) bool { return a.Node == k.witness }) {
		return
	}
	now := time.Now()
	oldest := func(list []api.Event) time.Time {
		if len(list) == 0 {
			return now
		}
		return list[0].Time
	}
	k.witness = slices.MinFunc(usable, func(a, b view.Answer[[]api.Event]) int { return oldest(a.Value).Compare(oldest(b.Value)) }).Node
}

func (k *collector) hasRestarted(a view.Answer[[]api.Event]) bool {
	incarnation, _, known := strings.Cut(k.after[a.Node], "/")
	return known && len(a.Value) > 0 && !strings.HasPrefix(a.Value[0].ID, incarnation+"/")
}
