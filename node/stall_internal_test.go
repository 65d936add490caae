package node

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/raft/rafthost"
)

func TestStallNamesItsTableAndBlamesOnlyAWaitForTheDisk(t *testing.T) {
	const now = time.Minute
	for a, want := range map[rafthost.Activity]string{
		{Task: rafthost.Applying, Group: 7}:                     "it is applying a write to table jobs",
		{Task: rafthost.Applying, Group: uint64(api.MetaGroup)}: "it is applying a change of the metadata",
		{Task: rafthost.Writing}:                                "it is waiting for the disk",
		{Task: rafthost.Writing, Since: now - time.Millisecond}: "it is not waiting for the disk",
		{Task: rafthost.Stepping}:                               "it is not waiting for the disk",
	} {
		if got := explainStall(a, now, "jobs"); !strings.HasPrefix(got, want) {
			t.Errorf("%+v: %s", a, got)
		}
	}
}
