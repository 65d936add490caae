package impact

import (
	"errors"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

func TestHintToGiveUpATableNeedsATableAsTheOnlyObstacle(t *testing.T) {
	for name, tc := range map[string]struct {
		voters, replicas, live, diskless string
		want                             bool
	}{
		"three replicas":       {voters: "abc", replicas: "abc"},
		"two replicas":         {voters: "abc", replicas: "ab", want: true},
		"a table elsewhere":    {voters: "abc", replicas: "bd", diskless: "d"},
		"a second lost disk":   {voters: "abc", replicas: "abd", diskless: "d", want: true},
		"the node is alive":    {voters: "abc", replicas: "ab", live: "a"},
		"the metadata as well": {voters: "ab", replicas: "ab"},
	} {
		status := api.Status{Tables: []api.Table{{}}}
		for _, id := range []string{"a", "b", "c", "d"} {
			member := api.Member{Node: id, Voter: strings.Contains(tc.voters, id), Live: id == tc.live}
			if id != tc.diskless {
				member.Disk = api.DiskID{1}
			}
			status.Members = append(status.Members, member)
			status.Tables[0].Replicas = append(status.Tables[0].Replicas, api.Replica{Node: id, Voter: strings.Contains(tc.replicas, id)})
		}
		if got := onlyTablesNeedDisk(&status, "a"); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestRefusalToReplaceARunningNodeSaysToStopIt(t *testing.T) {
	status := api.Status{Members: []api.Member{{Node: "a", Live: true}, {Node: "b", Live: true, Leaving: true}, {Node: "c"}}}

	for node, wantsHint := range map[string]bool{"a": true, "b": false, "c": false} {
		hint := fault.HintOf(explainConflict(&status, node, errors.New("refused")))
		if strings.Contains(hint, "stop node "+node) != wantsHint {
			t.Errorf("node %s gets the hint %q", node, hint)
		}
	}
}
