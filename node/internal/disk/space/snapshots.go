package space

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
)

// refusalLasts is the time for which a refused snapshot counts as waiting. Its sender tries again well within it.
const refusalLasts = 40 * time.Second

// Snapshot is a table's incoming snapshot. Sizes are bytes on disk.
type Snapshot struct {
	Table           api.TableID
	Name            string
	Received, Total int64
	Replaces        int64 // size of the replica's present copy, which the install frees
}

// Fits reports whether the disk has space for the rest of a snapshot. A snapshot may use the reserve down to the floor if
// its install leaves the disk with space, or with more than it had.
func (s *Monitor) Fits(x Snapshot) bool {
	free := s.free.Load()
	reserve := s.reserve.Load()
	lowest := free - (x.Total - x.Received)
	gains := x.Replaces > x.Total || (lowest+x.Replaces >= reserve && (x.Received > 0 || !s.Full()))
	return s.total.Load() == 0 || (gains && lowest >= floor(reserve))
}

// Admit returns an error with the code disk-full unless a snapshot fits. A refused snapshot counts as waiting.
func (s *Monitor) Admit(x Snapshot) error {
	if s.Fits(x) {
		s.Forget(x.Table)
		return nil
	}
	s.refusals.add(x)
	return &api.Error{
		Code: api.CodeDiskFull,
		Message: fmt.Sprintf("node %s has no room for a snapshot of %d MiB: its disk has %d MiB left, and a reserve of %d MiB",
			s.config.Node.ID, x.Total>>20, s.free.Load()>>20, s.reserve.Load()>>20),
	}
}

// Forget ends the wait of a table's snapshot for space.
func (s *Monitor) Forget(id api.TableID) {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	delete(s.refusals.of, id)
}

// Explain names the lack of space in the reasons of tables whose snapshots wait for it.
func (s *Monitor) Explain(reasons []api.Reason) {
	for _, w := range s.Waiting() {
		for i := range reasons {
			if r := &reasons[i]; r.Code == "table-behind" && r.Table == w.Table {
				r.Detail += ", and the disk has no room for a snapshot"
			}
		}
	}
}

// refusals holds the snapshots that wait for space.
type refusals struct {
	mu sync.Mutex
	of map[api.TableID]refusal
}

type refusal struct {
	api.WaitingSnapshot

	at time.Time
}

func (r *refusals) add(x Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = map[api.TableID]refusal{}
	}
	r.of[x.Table] = refusal{api.WaitingSnapshot{Table: x.Name, Bytes: uint64(x.Total)}, time.Now()}
}

// Waiting returns the snapshots that wait for space, the largest first.
func (s *Monitor) Waiting() []api.WaitingSnapshot {
	r := &s.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []api.WaitingSnapshot
	for _, x := range r.of {
		if time.Since(x.at) < refusalLasts {
			out = append(out, x.WaitingSnapshot)
		}
	}
	slices.SortFunc(out, func(a, b api.WaitingSnapshot) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Table, b.Table))
	})
	return out
}
