package prefer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

const neededLevel = 4

// checkZones refuses a list that the cluster cannot store, or with a zone that no node has. It warns of a zone that the cluster
// cannot lose.
func (a *app) checkZones(ctx context.Context, cl *client.Client, wanted *api.Zones) error {
	if wanted == nil || *wanted == "" {
		return nil
	}
	level, err := cl.Level(ctx)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if level.Level < neededLevel {
		err = fault.WithCode(fault.Refused, fmt.Errorf("preferred zones need feature level %d", neededLevel))
		return fault.WithHint(err, "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone)")
	}
	status, err := cl.BestStatus(ctx, api.TableQuery{Limit: 1})
	if err != nil {
		return fmt.Errorf("ask for the zones: %w", err)
	}
	var known []string
	for _, m := range status.Members {
		if m.Zone != "" && !slices.Contains(known, m.Zone) {
			known = append(known, m.Zone)
		}
	}
	slices.Sort(known)
	for _, zone := range wanted.List() {
		if !slices.Contains(known, zone) {
			return unknownZone(zone, known)
		}
	}
	if status.Window == nil {
		return nil
	}
	for _, f := range status.Window.Findings {
		if f.Kind == "zone" || f.Kind == "two-zones" {
			a.Notef("warning: %s", f.Text)
		}
	}
	return nil
}

func unknownZone(zone string, known []string) error {
	err := fault.WithCode(fault.Refused, fmt.Errorf("no node is in zone %s", zone))
	if len(known) == 0 {
		return fault.WithHint(err, "no node has a zone: set node.zone in each node's configuration, and run `tidal roll`")
	}
	return fault.WithHint(err, "the zones are "+strings.Join(known, ", "))
}
