package inquiry

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

const eventsTime = 2 * time.Second

// EventCollector gathers the events of all members.
type EventCollector struct {
	cl      *client.Client
	members []api.Member
	after   map[string]string // the id of each node's last event
	isFirst func(api.Event) bool
}

// NewEventCollector returns a collector that knows no members yet.
func NewEventCollector(cl *client.Client) *EventCollector {
	return &EventCollector{cl: cl, after: map[string]string{}, isFirst: api.FirstReports()}
}

// FindMembers learns which members to ask.
func (k *EventCollector) FindMembers(ctx context.Context) error {
	overview, err := k.cl.Overview(ctx, api.TableQuery{})
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	k.members = overview.Status.Members
	return nil
}

// Collect returns the events since its last call, the oldest first. The error is that of Incomplete.
func (k *EventCollector) Collect(ctx context.Context) (all []api.Event, _ error) {
	answers := AskEach(ctx, k.members, eventsTime, k.fetch)
	for _, a := range answers {
		for _, e := range a.Value {
			k.after[a.Node] = e.ID
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b api.Event) int { return a.Time.Compare(b.Time) })
	all = slices.DeleteFunc(all, func(e api.Event) bool { return !k.isFirst(e) })
	return all, Incomplete(answers)
}

func (k *EventCollector) fetch(ctx context.Context, node, address string) (list []api.Event, _ error) {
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
