package certs

import (
	"time"

	"tidal/node/api"
)

// findingTexts derives findings from the nodes' local statuses, and returns the texts of those that
// have the given kind.
func findingTexts(kind string, nodes []*api.LocalStatus) []string {
	overview := api.Overview{At: time.Now()}
	for _, n := range nodes {
		overview.Members = append(overview.Members, api.MemberView{Member: api.Member{Node: n.Node}, Local: n})
	}
	var texts []string
	for _, f := range overview.Findings() {
		if f.Kind == kind {
			texts = append(texts, f.Text)
		}
	}
	return texts
}
