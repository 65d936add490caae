package sim

import (
	"crypto/sha256"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// checker records and checks the observations of clients and replicas. A finding is a violated guarantee.
type checker struct {
	findings []string
	tables   map[uint64]*tableLog
	leaders  map[termOf]uint64             // the leader of each term
	votes    map[termOf]map[uint64]uint64  // the candidate that each voter chose
	durable  map[replicaOf]durable         // the minimum state after a restart
	hashes   map[uint64]map[uint64]tableAt // by group and replica, at the end
	confs    map[entryOf]string            // configuration once an entry is applied
	reshapes bool                          // the log may hold configuration changes, which machines do not see
}

type entryOf struct{ group, index uint64 }

type termOf struct{ group, term uint64 }

type replicaOf struct{ group, replica uint64 }

// durable is the synced state of a replica.
type durable struct {
	term, commit, applied uint64
}

// tableAt is the final state of one replica.
type tableAt struct {
	applied uint64
	hash    [32]byte
}

// tableLog is a table's reference log, with each entry as first applied by any replica, and the
// clients' observations of it.
type tableLog struct {
	entries  []applied            // entries[i] has index i+1
	first    map[[16]byte]uint64  // the entry that decided each request; later ones are duplicates
	writes   map[string][]uint64  // entries that wrote or deleted each row
	acked    map[[16]byte]uint64  // versions acknowledged to clients
	refused  map[[16]byte]bool    // requests that must never be applied
	newest   uint64               // latest entry whose effect a client has observed
	floors   map[string]uint64    // latest version of each key that a client has observed
	requests map[[16]byte]request // the writes as issued
}

type applied struct {
	sum    [32]byte
	rows   map[string]api.Change // its effect on each row; empty if it had none
	answer table.Answer          // code and version
}

func newChecker(groups []uint64) *checker {
	h := &checker{
		tables:  map[uint64]*tableLog{},
		leaders: map[termOf]uint64{},
		votes:   map[termOf]map[uint64]uint64{},
		durable: map[replicaOf]durable{},
		hashes:  map[uint64]map[uint64]tableAt{},
		confs:   map[entryOf]string{},
	}
	for _, g := range groups {
		h.tables[g] = &tableLog{
			first:    map[[16]byte]uint64{},
			writes:   map[string][]uint64{},
			acked:    map[[16]byte]uint64{},
			refused:  map[[16]byte]bool{},
			floors:   map[string]uint64{},
			requests: map[[16]byte]request{},
		}
		h.hashes[g] = map[uint64]tableAt{}
	}
	return h
}

// violation records a finding.
func (h *checker) violation(format string, args ...any) {
	h.findings = append(h.findings, fmt.Sprintf(format, args...))
}

// recordLeader checks that a term has one leader, and records that leader's own vote.
func (h *checker) recordLeader(at termOf, replica uint64) {
	if other, ok := h.leaders[at]; ok && other != replica {
		h.violation("group %d has two leaders in term %d: %d and %d", at.group, at.term, other, replica)
	}
	h.leaders[at] = replica
	h.recordVote(at, replica, replica)
}

// recordVote checks that a replica votes once in a term.
func (h *checker) recordVote(at termOf, voter, candidate uint64) {
	if h.votes[at] == nil {
		h.votes[at] = map[uint64]uint64{}
	}
	if other, ok := h.votes[at][voter]; ok && other != candidate {
		h.violation("group %d: replica %d voted twice in term %d: for %d and %d", at.group, voter, at.term, other, candidate)
	}
	h.votes[at][voter] = candidate
}

// checkGap checks that only configuration changes lie between next, the index that a replica expects, and
// the index that it applies. next is 0 after a snapshot.
func (h *checker) checkGap(at replicaOf, next, index uint64) {
	t := h.tables[at.group]
	if next == 0 {
		next = min(index, uint64(len(t.entries))+1)
	}
	if (index != next && !h.reshapes) || index < next {
		h.violation("group %d: replica %d applies entry %d, and entry %d comes next", at.group, at.replica, index, next)
		return
	}
	// Entries before next were applied before a restart. Those that no machine recorded were configuration
	// changes too.
	for i := min(next, uint64(len(t.entries))+1); i < index; i++ {
		switch n := uint64(len(t.entries)); {
		case i > n:
			t.entries = append(t.entries, applied{})
		case i >= next && t.entries[i-1].sum != [32]byte{}:
			h.violation("group %d: replica %d applies entry %d, and left out entry %d", at.group, at.replica, index, i)
			return
		}
	}
}

// recordConf checks that the configuration at an index is the same on all replicas and across restarts.
func (h *checker) recordConf(at replicaOf, index uint64, conf string) {
	e := entryOf{at.group, index}
	if was, known := h.confs[e]; known && was != conf {
		h.violation("group %d: behind entry %d replica %d has the configuration %s, and another had %s", at.group, index, at.replica, conf, was)
	}
	h.confs[e] = conf
}

// recordEntry checks an applied entry against the reference log, or appends it as the first to apply it.
func (h *checker) recordEntry(at replicaOf, e rafthost.Entry) (first, ok bool) {
	t := h.tables[at.group]
	n := uint64(len(t.entries))
	sum := sha256.Sum256(append(fmt.Appendf(nil, "%d %d ", e.Term, e.Elapsed), e.Data...))
	switch {
	case e.Index > n+1:
		h.violation("group %d: replica %d applies entry %d, and nobody applied entry %d", at.group, at.replica, e.Index, n+1)
		return false, false
	case e.Index == n+1:
		t.entries = append(t.entries, applied{sum: sum})
		return true, true
	case t.entries[e.Index-1].sum != sum:
		h.violation("group %d: entry %d of replica %d, of term %d, is not the one that another applied", at.group, e.Index, at.replica, e.Term)
		return false, false
	}
	return false, true
}

// recordApply checks an applied entry and its answer against the reference log, or appends them to it.
func (h *checker) recordApply(at replicaOf, e rafthost.Entry, a *table.Answer, now time.Duration) {
	t := h.tables[at.group]
	isFirst, ok := h.recordEntry(at, e)
	if !ok || len(e.Data) == 0 {
		return
	}
	c, err := wire.DecodeCommand(e.Data)
	if err != nil {
		h.violation("group %d: entry %d: %v", at.group, e.Index, err)
		return
	}
	if a == nil {
		h.violation("group %d: replica %d gives no answer to entry %d", at.group, at.replica, e.Index)
		return
	}
	got := table.Answer{Code: a.Code, Version: a.Version}
	if isFirst {
		t.entries[e.Index-1].answer = got
		if t.refused[c.ID] {
			h.violation("group %d: request %s was refused as not done, and became entry %d", at.group, c.ID, e.Index)
		}
		h.checkAnswer(at.group, &c, got, now)
		return
	}
	if first := t.entries[e.Index-1].answer; got != first {
		h.violation("group %d: replica %d answers entry %d with %+v, another answered %+v", at.group, at.replica, e.Index, got, first)
	}
}

// recordAck checks the version acknowledged for a write. floor is the result of newest when the write was
// first sent.
func (h *checker) recordAck(group uint64, c *wire.Command, floor, version uint64) {
	t := h.tables[group]
	if before, ok := t.acked[c.ID]; ok && before != version {
		h.violation("group %d: request %s was answered twice: version %d, then %d", group, c.ID, before, version)
	}
	t.acked[c.ID] = version
	switch {
	case t.first[c.ID] != version || version == 0:
		h.violation("group %d: request %s was acknowledged as entry %d, which does not hold it", group, c.ID, version)
		return
	case version <= floor:
		h.violation("group %d: request %s became entry %d, though entry %d was acknowledged before it was sent", group, c.ID, version, floor)
	}
	t.newest = max(t.newest, version)
	for key := range t.entries[version-1].rows {
		t.floors[key] = max(t.floors[key], version)
	}
}

// recordRefusal records that a request was refused as not done, and that its client will not retry.
func (h *checker) recordRefusal(group uint64, id [16]byte) {
	t := h.tables[group]
	t.refused[id] = true
	if v := t.first[id]; v != 0 {
		h.violation("group %d: request %s was refused as not done, and is entry %d", group, id, v)
	}
}

// floor returns the latest version of a row that a client has observed.
func (h *checker) floor(group uint64, key string) uint64 { return h.tables[group].floors[key] }

// newest returns the latest entry of a table whose effect a client has observed.
func (h *checker) newest(group uint64) uint64 { return h.tables[group].newest }

// recordSync records a replica's durable state after a sync.
func (h *checker) recordSync(at replicaOf, d durable) { h.durable[at] = d }

// checkRestart checks that a restarted replica has lost no synced state.
func (h *checker) checkRestart(at replicaOf, d durable) {
	if was := h.durable[at]; d.term < was.term || d.commit < was.commit || d.applied < was.applied {
		h.violation("group %d: replica %d came back at %+v, and had %+v on its disk", at.group, at.replica, d, was)
	}
}

// checkLog checks that the terms in a replica's stored log never decrease.
func (h *checker) checkLog(at replicaOf, terms []uint64) {
	for i := 1; i < len(terms); i++ {
		if terms[i] < terms[i-1] {
			h.violation("group %d: replica %d has entry %d of term %d behind one of term %d", at.group, at.replica, i+1, terms[i], terms[i-1])
			return
		}
	}
}

// checkFinal checks a replica's applied index and hash at the end of the run.
func (h *checker) checkFinal(at replicaOf, end tableAt) {
	t := h.tables[at.group]
	if h.reshapes && end.applied > 0 {
		h.checkGap(at, 0, end.applied+1)
	}
	if n := uint64(len(t.entries)); end.applied != n {
		h.violation("group %d: replica %d ends at entry %d, others applied entry %d", at.group, at.replica, end.applied, n)
	}
	for replica, other := range h.hashes[at.group] {
		if other.hash != end.hash {
			h.violation("group %d: replicas %d and %d end with different tables", at.group, replica, at.replica)
			break
		}
	}
	h.hashes[at.group][at.replica] = end
}

// acknowledged returns the number of acknowledged writes.
func (h *checker) acknowledged() int {
	n := 0
	for _, t := range h.tables {
		n += len(t.acked)
	}
	return n
}
