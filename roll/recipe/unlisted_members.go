package recipe

import (
	"context"

	"tidal/roll/probed"
)

// UnlistedMembers returns the members that the system knows, and that the recipe lacks. A recipe without a profile has
// none. It fails if no node tells the list of members.
func (c *Cluster) UnlistedMembers(ctx context.Context) ([]probed.Member, error) {
	if c.Config.profile == nil {
		return nil, nil
	}

	members, err := c.builtIn().UnlistedMembers(ctx)
	if err != nil {
		return nil, c.profileError(err)
	}

	var unlisted []probed.Member
	for _, m := range members {
		unlisted = append(unlisted, probed.Member{Name: m.Name, Host: m.Host, Port: m.Port})
	}
	return unlisted, nil
}
