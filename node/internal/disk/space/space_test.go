package space_test

import (
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/disk/space"
)

type sizedFS struct {
	vfs.FS

	free int64
}

func (fs sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: uint64(fs.free), TotalBytes: 1 << 40}, nil
}

func configured(reserve string) (c config.Config) {
	c.Disk.Reserve, c.Disk.Ballast = reserve, "0"
	return c
}

// monitor has a reserve of 1,000 bytes.
func monitor(free int64) *space.Monitor {
	return space.New(configured("1000"), sizedFS{vfs.NewMem(), free}, slog.New(slog.DiscardHandler))
}

func TestSnapshotUsesTheReserveOnlyToFreeSpace(t *testing.T) {
	for name, x := range map[string]struct {
		free     int64
		snapshot space.Snapshot
		admitted bool
	}{
		"new, fits":                  {3000, space.Snapshot{Total: 2000}, true},
		"new, needs the reserve":     {3000, space.Snapshot{Total: 2001}, false},
		"its rest fits":              {1500, space.Snapshot{Received: 1500, Total: 2000}, true},
		"others have used the space": {1400, space.Snapshot{Received: 1500, Total: 2000}, false},
		"replaces its own size":      {3000, space.Snapshot{Total: 2500, Replaces: 2500}, true},
		"would pass the floor":       {3000, space.Snapshot{Total: 2501, Replaces: 9000}, false},
		"full, frees space":          {900, space.Snapshot{Total: 400, Replaces: 401}, true},
		"full, frees nothing":        {900, space.Snapshot{Total: 100, Replaces: 100}, false},
	} {
		if err := monitor(x.free).Admit(x.snapshot); (err == nil) != x.admitted || (err != nil && api.CodeOf(err) != api.CodeDiskFull) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRefusedSnapshotIsReportedWhileItWaits(t *testing.T) {
	for name, end := range map[string]func(*space.Monitor){
		"admitted":  func(m *space.Monitor) { _ = m.Admit(space.Snapshot{Table: 7, Name: "t", Total: 1}) },
		"forgotten": func(m *space.Monitor) { m.Forget(7) },
		"given up":  func(*space.Monitor) { <-time.After(time.Minute) },
	} {
		synctest.Test(t, func(t *testing.T) {
			m := monitor(3000)
			_ = m.Admit(space.Snapshot{Table: 7, Name: "t", Total: 5000})
			reasons := []api.Reason{{Code: "table-behind", Table: "t"}, {Code: "table-behind", Table: "u"}}
			m.Explain(reasons)
			if !strings.Contains(reasons[0].Detail, "no room") || reasons[1].Detail != "" {
				t.Errorf("the reasons are %+v", reasons)
			}
			if got := m.Waiting(); !slices.Equal(got, []api.WaitingSnapshot{{Table: "t", Bytes: 5000}}) || m.Room() != 0 {
				t.Errorf("%+v wait, and the room is %d", got, m.Room())
			}
			end(m)
			if len(m.Waiting()) > 0 || m.Room() != 2000 {
				t.Errorf("%s: %+v wait, and the room is %d", name, m.Waiting(), m.Room())
			}
		})
	}
}

func TestSpareEndsAtTheFloor(t *testing.T) {
	if m := monitor(900); !m.Spare(60) || m.Spare(41) || !m.Spare(40) {
		t.Error("400 bytes above the floor do not grant exactly 100 bytes of rows")
	}
	if monitor(500).Spare(1) {
		t.Error("a disk at its floor has space to spare")
	}
}

func TestUnknownDiskSizeRefusesNoSnapshot(t *testing.T) {
	m := space.New(configured("1000"), vfs.NewMem(), slog.New(slog.DiscardHandler))
	if err := m.Admit(space.Snapshot{Total: 1 << 40}); err != nil || m.Room() != math.MaxInt64 || m.Full() {
		t.Errorf("the room is %d, and a snapshot gets %v", m.Room(), err)
	}
}
