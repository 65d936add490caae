package prefer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

const neededLevel = 4

// checkZones refuses a list that the cluster cannot store, or with a zone that no node has. It warns of a zone that the cluster
// cannot lose.
func (a *app) checkZones(ctx context.Context, cl *client.Client, wanted *api.Zones) error {
	if wanted == nil || *wanted == "" {
		return nil
	}
	level, err := cl.Level(ctx)
	if err != nil && api.CodeOf(err) != api.CodeNotFound {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if level.Level < neededLevel {
		err = shell.WithCode(shell.ExitRefused, fmt.Errorf("preferred zones need feature level %d", neededLevel))
		return shell.WithHint(err, "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone)")
	}
	status, err := cl.Status(ctx)
	if err != nil {
		return fmt.Errorf("ask for the zones: %w", err)
	}
	voters := votersByZone(status.Members)
	known := slices.DeleteFunc(slices.Sorted(maps.Keys(voters)), func(zone string) bool { return zone == "" })
	for _, zone := range wanted.List() {
		if !slices.Contains(known, zone) {
			return unknownZone(zone, known)
		}
	}
	if zone := vitalZone(voters); zone != "" {
		a.Notef("warning: the loss of zone %s stops the cluster, because the other zones have no majority; that takes three zones", zone)
	}
	return nil
}

func unknownZone(zone string, known []string) error {
	err := shell.WithCode(shell.ExitRefused, fmt.Errorf("no node is in zone %s", zone))
	if len(known) == 0 {
		return shell.WithHint(err, "no node has a zone: set node.zone in each node's configuration, and run `tidal roll`")
	}
	return shell.WithHint(err, "the zones are "+strings.Join(known, ", "))
}

// votersByZone counts the metadata's voters in each zone that has a member.
func votersByZone(members []api.Member) map[string]int {
	voters := map[string]int{}
	for _, m := range members {
		count := voters[m.Zone]
		if m.Voter {
			count++
		}
		voters[m.Zone] = count
	}
	return voters
}

// vitalZone returns a zone without which the voters have no majority, or "".
func vitalZone(voters map[string]int) string {
	total := 0
	for _, count := range voters {
		total += count
	}
	for _, zone := range slices.Sorted(maps.Keys(voters)) {
		if 2*voters[zone] >= total {
			return zone
		}
	}
	return ""
}
