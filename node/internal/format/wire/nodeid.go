package wire

import (
	"fmt"

	"tidal/node/api"
)

// Below feature level longIDLevel, members may be unable to decode a node id of more than
// shortID bytes.
const (
	longIDLevel = 2
	shortID     = 32
)

// CheckNodeIDs returns a conflict if the command names a node whose id is too long for the log of
// a cluster at that feature level. It covers the fields that a user or a joining node fills in.
func (c *MetaCommand) CheckNodeIDs(level uint64) error {
	if level >= longIDLevel {
		return nil
	}
	for _, id := range append([]string{c.Joiner.Node, c.Node, c.From, c.To, c.Roll.Node}, c.Nodes...) {
		if len(id) > shortID && len(id) <= api.MaxNode { // a longer one is malformed at every level
			return &api.Error{
				Code:    api.CodeConflict,
				Message: fmt.Sprintf("node id %s has %d characters: more than %d need feature level %d", id, len(id), shortID, longIDLevel),
				Hint:    "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or use a shorter id",
			}
		}
	}
	return nil
}
