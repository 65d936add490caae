package impact

import (
	"strings"
	"testing"

	"tidal/node/api"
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
