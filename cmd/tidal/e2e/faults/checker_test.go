package faults_test

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// operationKind is the kind of a client's operation on a row.
type operationKind uint8

const (
	actGet operationKind = iota
	actPut
	actDelete
)

// asked is one request about a row. The value of a put is unique in its history.
type asked struct {
	kind   operationKind
	value  string
	match  uint64 // If-Match: the version that must be there; 0: none
	absent bool   // If-None-Match: *

	revisions bool // the row is in a history table, whose versions are revisions
	query     bool // the get is sent as a transaction, which a follower may answer
}

func (a asked) String() string {
	name := [...]string{"get", "put " + a.value, "delete"}[a.kind]
	switch {
	case a.query:
		return "query"
	case a.absent:
		return name + " if absent"
	case a.match != 0:
		return fmt.Sprintf("%s if %x", name, a.match)
	}
	return name
}

// told is the response to a request. The zero value means no response: a write may take effect at any
// later time, or never.
type told struct {
	known  bool
	failed bool   // the condition did not hold
	at     uint64 // the version read, written, or found by a failed condition; 0: no row
	value  string // the value read
}

func (r told) String() string {
	switch {
	case !r.known:
		return "unknown"
	case r.failed:
		return fmt.Sprintf("failed at %x", r.at)
	}
	return fmt.Sprintf("%s at %x", r.value, r.at)
}

// act is a request and its answer, with the times of one clock.
type act struct {
	client       int
	key          string
	asked        asked
	told         told
	began, ended time.Duration
	why          string // the cause of an unknown outcome
}

// register is one row as the model has it.
type register struct {
	here  bool
	value string
	at    uint64 // version of the last write if sure, otherwise a lower bound
	sure  bool
}

// holds reports whether the condition of a holds.
func (r register) holds(a asked) bool {
	switch {
	case a.absent:
		return !r.here
	case a.match != 0:
		return r.here && r.is(a.match)
	}
	return true
}

// is reports whether the last write can have been at a version.
func (r register) is(at uint64) bool { return (r.at == at && r.sure) || (r.at < at && !r.sure) }

// step is the model's transition: whether the operation is legal in state r, and the next state.
func (r register) step(a asked, t told) (bool, register) {
	switch {
	case a.kind == actGet && t.at == 0:
		return !r.here, r
	case a.kind == actGet:
		return r.here && r.value == t.value && r.is(t.at), register{here: true, value: t.value, at: t.at, sure: true}
	case t.failed && t.at == 0:
		return !r.here && a.match != 0, r
	case t.failed:
		ok := r.here && r.is(t.at) && a.match != t.at
		r.at, r.sure = t.at, true
		return ok, r
	case !t.known && !r.holds(a):
		return true, r // the condition fails unobserved
	case a.kind == actDelete && a.revisions && !r.here:
		return r.deleteNothing(a, t)
	case !t.known:
		return true, register{here: a.kind == actPut, value: a.value, at: max(r.at, a.match)}
	}
	// Versions only grow.
	return r.holds(a) && t.at > r.at, register{here: a.kind == actPut, value: a.value, at: t.at, sure: true}
}

// deleteNothing is the step of a delete of an absent row in a history table. It makes no revision, and answers with
// the table's current one: that of the row's last write, or a later one of another row.
func (r register) deleteNothing(a asked, t told) (bool, register) {
	if !t.known {
		return true, r
	}
	current := r.is(t.at) || t.at > r.at
	return r.holds(a) && current, register{at: t.at, sure: true}
}

// rowModel returns register as a porcupine model.
func rowModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return register{} },
		Step: func(state, input, output any) (bool, any) {
			r, a, t := state.(register), input.(asked), output.(told)
			return r.step(a, t)
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v: %v", input, output) },
		DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
	}
}

// settle simplifies a row's history so that the check is tractable. A write of unknown outcome stays open
// until the end, with two exceptions that change no verdict. If its value was read, it took effect at the
// version read, before that read ended. A put that explains no observed value or version could come after
// all other operations, and is dropped: see leaveOut.
func settle(acts []act) []act {
	read, seen := map[string]act{}, map[uint64]bool{} // the first read of each value; the observed versions
	for _, a := range acts {
		if a.asked.kind == actGet && a.told.at != 0 {
			if first, ok := read[a.told.value]; !ok || a.ended < first.ended {
				read[a.told.value] = a
			}
		}
		if a.told.known && (a.asked.kind == actGet || a.told.failed) {
			seen[a.told.at] = true
		}
	}
	out := slices.Clone(acts)
	for i := range out {
		a := &out[i]
		switch first, ok := read[a.asked.value]; {
		case a.told.known:
		case a.asked.kind == actPut && ok:
			a.told, a.ended = told{known: true, at: first.told.at}, max(a.began, first.ended)
		default:
			a.ended = math.MaxInt64
		}
		if a.told.known && !a.told.failed {
			delete(seen, a.told.at)
		}
		if a.told.known && a.asked.kind == actGet && a.told.at != 0 {
			delete(seen, a.told.at) // its write is known, or there is none
		}
	}
	delete(seen, 0)
	return leaveOut(out, seen)
}

// leaveOut drops the unread puts of unknown outcome, except those that could have written a version in
// seen. A put could have if it began before that version or a later one was observed, and no other write
// must have failed its condition. Of unconditional puts it keeps the earliest, one per version, since each
// can stand in for a later one.
func leaveOut(acts []act, seen map[uint64]bool) []act {
	type bounds struct {
		before uint64        // the next lower observed version
		by     time.Duration // the version existed by this time
	}
	versions := map[uint64]bounds{}
	for v := range seen {
		b := bounds{by: math.MaxInt64}
		for _, a := range acts {
			switch {
			case !a.told.known:
			case a.told.at >= v:
				b.by = min(b.by, a.ended)
			default:
				b.before = max(b.before, a.told.at)
			}
		}
		versions[v] = b
	}
	can := func(a act) bool {
		for v, b := range versions {
			if a.began <= b.by && (a.asked.match == 0 || (a.asked.match >= b.before && a.asked.match < v)) {
				return true
			}
		}
		return false
	}
	slices.SortStableFunc(acts, func(a, b act) int { return cmp.Compare(a.began, b.began) })
	plain := 0
	return slices.DeleteFunc(acts, func(a act) bool {
		switch {
		case a.told.known || a.asked.kind != actPut:
			return false
		case !can(a):
			return true
		case a.asked.match != 0 || a.asked.absent:
			return false
		}
		plain++
		return plain > len(versions)
	})
}

// judgeRow checks the history of one row.
func judgeRow(acts []act, patience time.Duration) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(rowModel(), operations(acts), patience)
}

// drawRow draws the history of one row into a file, for a browser.
func drawRow(acts []act, file string) error {
	_, info := porcupine.CheckOperationsVerbose(rowModel(), operations(acts), 10*time.Second)
	return porcupine.VisualizePath(rowModel(), info, file)
}

func operations(acts []act) []porcupine.Operation {
	var ops []porcupine.Operation
	for _, a := range settle(acts) {
		ops = append(ops, porcupine.Operation{
			ClientId: a.client, Input: a.asked, Output: a.told, Call: int64(a.began), Return: int64(a.ended), Metadata: a.why,
		})
	}
	return ops
}
