package status

import (
	"strings"

	"tidal/node/api"
)

// noteConfigs warns of the nodes whose configuration files differ from what they run.
func (a *app) noteConfigs(locals []*api.LocalStatus) {
	for _, l := range locals {
		if l.ConfigProblem != "" {
			a.Notef("warning: node %s cannot restart with its configuration file: %s", l.Node, l.ConfigProblem)
		} else if len(l.ConfigChanged) > 0 {
			a.Notef("warning: the file of node %s differs from what it runs in %s: `tidal node restart %s` checks and applies it",
				l.Node, strings.Join(l.ConfigChanged, ", "), l.Node)
		}
	}
}
