package meta

import (
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// raiseLevel raises the cluster's feature level. Every member must support it, even one that is down,
// which could otherwise never rejoin.
func (d *draft) raiseLevel(level uint64) wire.MetaAnswer {
	if level <= d.Level {
		return wire.MetaAnswer{}
	}
	if r := d.OpenRoll(); r != nil {
		return conflict("roll %d is %s: the level is raised when it is over", r.ID, r.Status)
	}
	var cannot []string
	for _, m := range d.Members {
		switch {
		case m.Levels == api.Levels{}:
			cannot = append(cannot, "node "+m.Node+" never had a lease")
		case !m.Levels.Speaks(level):
			cannot = append(cannot, fmt.Sprintf("node %s supports %s", m.Node, m.Levels))
		}
	}
	if len(cannot) > 0 {
		return conflict("not every member supports level %d: %s", level, strings.Join(cannot, ", "))
	}
	if d.Level < wire.Level4 && level >= wire.Level4 {
		d.markUnreported()
	}
	d.Level = level
	d.record(Change{Key: []byte(keyLevel), Value: appendCounter(level)})
	return wire.MetaAnswer{Changed: true}
}

// Possible returns the highest feature level that every member supports, or the current level if a member
// has not reported its levels.
func (v *View) Possible() uint64 {
	level := uint64(0)
	for i, m := range v.Members {
		if i == 0 || m.Levels.Max < level {
			level = m.Levels.Max
		}
	}
	return max(level, v.Level)
}

// LevelError returns the error, with a hint, for a node that does not support the cluster's feature level.
func LevelError(node, version string, speaks api.Levels, level uint64) *api.Error {
	e := &api.Error{
		Code:    api.CodeForbidden,
		Message: fmt.Sprintf("node %s runs release %s, which supports %s, and the cluster is at level %d", node, version, speaks, level),
		Hint:    "run the release that it ran before, or a newer one: older releases cannot read what a cluster writes at that level",
	}
	if speaks.Min > level {
		e.Hint = "every release supports all earlier levels: replace this binary with a released one"
	}
	return e
}
