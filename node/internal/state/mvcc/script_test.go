package mvcc_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// TestScripts runs the files in testdata/scripts, each on an empty table. -rewrite records their output. The commands:
//
//	txn                                 its input has the lines below
//	poll from=R [previous] [bytes=N]    the events from a revision
//	compact revision=R
//	grant id=N ttl=SECONDS, renew id=N, revoke id=N, leases
//	tick after=DURATION                 time passes, and the owner proposes a tick
//	upkeep after=DURATION               time passes, and the owner proposes whatever is due
//	stored                              the keys of the database
//
// The lines of a transaction are these. A span is a key, or a prefix and "*". The value "long" has 300 bytes.
//
//	if SPAN FIELD RELATION OPERAND
//	put KEY VALUE [lease=N] [ttl=SECONDS] [keep-value] [keep-lease] [previous]
//	delete SPAN [previous]
//	get SPAN [revision=R] [limit=N] [by=FIELD] [descending] [count] [keys]
//	else
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata/scripts", func(t *testing.T, path string) {
		t.Helper()
		s := &script{testTable: newTable(t), upkeep: mvcc.NewUpkeep(tableID)}
		datadriven.RunTest(t, path, s.do)
	})
}

type script struct {
	*testTable

	upkeep       *mvcc.Upkeep
	now, applied time.Duration
	out          strings.Builder
}

func (s *script) printf(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

func (s *script) do(t *testing.T, d *datadriven.TestData) string {
	t.Helper()
	s.out.Reset()
	var args words
	for _, arg := range d.CmdArgs {
		args = append(args, arg.String())
	}
	id := history.LeaseID(args.number("id"))
	switch d.Cmd {
	case "txn":
		s.txn(parseTxn(d.Input))
	case "poll":
		s.poll(args)
	case "compact":
		s.command(compact(args.number("revision")))
	case "grant":
		s.command(lease(api.OpGrant, id, args.number("ttl")))
	case "revoke":
		s.command(lease(api.OpRevoke, id, 0))
	case "renew":
		s.printf("ttl %d", s.must(entry(mvcc.RenewalEntry(api.RequestID{1}, []history.LeaseID{id}))).TTLs[0])
	case "leases":
		s.leases()
	case "tick":
		s.now += args.duration("after")
		s.propose(mvcc.TickEntryAt(wire.Level4))
	case "upkeep":
		s.keepUp(args.duration("after"))
	case "stored":
		s.out.WriteString(mvcc.DescribeStored(s.db, tableID))
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
	return s.out.String()
}

func (s *script) command(c wire.Command) {
	if o := s.apply(c); o.Refusal != 0 {
		s.printf("refused: %s", o.Err().Message)
	} else {
		s.printf("revision %d", o.Revision)
	}
}

// propose applies an entry of the owner, which carries the time since the last one.
func (s *script) propose(data []byte) {
	s.w.Advance(s.now - s.applied)
	s.applied = s.now
	s.must(entry(data))
}

func (s *script) keepUp(d time.Duration) {
	for end := s.now + d; s.now < end; {
		s.now += mvcc.UpkeepEvery
		for {
			data, err := s.upkeep.Next(s.db, mvcc.Ownership{State: s.w.State(), Term: 1, Level: wire.Level4, Now: s.now, Applied: s.applied})
			s.check(err)
			if data == nil {
				break
			}
			s.propose(data)
		}
	}
	s.propose(mvcc.TickEntry()) // so that the next command finds the clock at the present
	s.printf("revision %d", s.w.State().Revision)
}

func (s *script) txn(t *history.Txn) {
	result, err := s.run(t)
	if err != nil {
		s.printf("refused: %s", api.AsError(err).Message)
		return
	}
	ran := t.Then
	if !result.Succeeded {
		ran = t.Else
		s.printf("else")
	}
	for i, r := range result.Results {
		switch {
		case ran[i].Delete != nil:
			s.printf("deleted %d", r.Count)
		case ran[i].Range != nil && r.More:
			s.printf("found %d, more follow", r.Count)
		case ran[i].Range != nil:
			s.printf("found %d", r.Count)
		case len(r.Rows) > 0:
			s.printf("replaced")
		}
		for _, row := range r.Rows {
			s.printf("  %s", mvcc.DescribeRow(&row))
		}
	}
	s.printf("revision %d", result.Revision)
}

func (s *script) run(t *history.Txn) (history.Result, error) {
	s.check(t.Check(history.LimitsOf(api.TableLimits{})))
	if !t.Writes() {
		r := s.reader()
		defer r.Close()
		return r.Query(t)
	}
	o := s.apply(wire.Command{Op: api.OpTxn, Value: history.AppendTxn(nil, t)})
	if o.Refusal != 0 {
		return history.Result{}, o.Err()
	}
	result, _, err := mvcc.Replay(t, o, s.open)
	return result, err
}

func (s *script) reader() *mvcc.Reader {
	r, err := s.open()
	s.check(err)
	return r
}

func (s *script) poll(args words) {
	r := s.reader()
	defer r.Close()
	limit := history.PollBytes
	if args.has("bytes") {
		limit = int(args.number("bytes"))
	}
	a, err := r.Poll(history.Poll{From: history.Cursor{Revision: args.number("from")}, Span: parseSpan("*"), Previous: args.has("previous")}, limit)
	s.check(err)
	for _, e := range a.Events {
		if e.Deleted {
			s.printf("delete %s modified=%d", e.Row.Key, e.Row.Modified)
		} else {
			s.printf("put %s", mvcc.DescribeRow(&e.Row))
		}
		if e.Previous != nil {
			s.printf("  was %s", mvcc.DescribeRow(e.Previous))
		}
	}
	if a.Lost {
		s.printf("lost; the floor is %d", a.Floor)
	} else {
		s.printf("next %d.%d", a.Next.Revision, a.Next.N)
	}
}

func (s *script) leases() {
	r := s.reader()
	defer r.Close()
	all, err := r.Leases(history.LeaseRequest{All: true}, 0)
	s.check(err)
	for _, l := range all {
		one, err := r.Leases(history.LeaseRequest{ID: l.ID, Keys: true}, 0)
		s.check(err)
		s.printf("lease %d: %d of %d s left, rows %v", l.ID, l.Remaining, l.TTL, one[0].Keys)
	}
	s.printf("%d in all", s.w.State().Leases)
}

// words are options, each NAME or NAME=VALUE.
type words []string

func (w words) find(name string) (value string, found bool) {
	for _, word := range w {
		if key, value, _ := strings.Cut(word, "="); key == name {
			return value, true
		}
	}
	return "", false
}

func (w words) has(name string) bool {
	_, found := w.find(name)
	return found
}

// number returns 0 for a missing option.
func (w words) number(name string) int64 {
	text, _ := w.find(name)
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

func (w words) duration(name string) time.Duration {
	text, _ := w.find(name)
	d, _ := time.ParseDuration(text)
	return d
}

var (
	fields = map[string]history.Field{
		"writes": history.FieldWrites, "created": history.FieldCreated, "modified": history.FieldModified,
		"value": history.FieldValue, "lease": history.FieldLease,
	}
	relations = map[string]history.Relation{"=": history.Equal, ">": history.Greater, "<": history.Less, "!=": history.NotEqual}
)

func parseTxn(input string) *history.Txn {
	t := &history.Txn{}
	branch := &t.Then
	for line := range strings.Lines(input) {
		switch w := words(strings.Fields(line)); w[0] {
		case "else":
			branch = &t.Else
		case "if":
			c := history.Compare{Span: parseSpan(w[1]), Field: fields[w[2]], Relation: relations[w[3]]}
			if c.Field == history.FieldValue {
				c.Value = parseValue(w[4])
			} else {
				c.Number, _ = strconv.ParseInt(w[4], 10, 64)
			}
			t.If = append(t.If, c)
		default:
			*branch = append(*branch, parseOp(w))
		}
	}
	return t
}

func parseOp(w words) history.Op {
	switch w[0] {
	case "put":
		p := &history.Put{
			Key: w[1], Lease: history.LeaseID(w.number("lease")), TTL: w.number("ttl"),
			KeepValue: w.has("keep-value"), KeepLease: w.has("keep-lease"), Previous: w.has("previous"),
		}
		if !p.KeepValue {
			p.Value = parseValue(w[2])
		}
		return history.Op{Put: p}
	case "delete":
		return history.Op{Delete: &history.Delete{Span: parseSpan(w[1]), Previous: w.has("previous")}}
	default:
		by, _ := w.find("by")
		return history.Op{Range: &history.Range{
			Span: parseSpan(w[1]), Revision: w.number("revision"), Limit: w.number("limit"),
			SortBy: fields[by], Descending: w.has("descending"), CountOnly: w.has("count"), KeysOnly: w.has("keys"),
		}}
	}
}

func parseSpan(text string) history.Span {
	switch prefix, isPrefix := strings.CutSuffix(text, "*"); {
	case text == "*":
		return history.Span{From: "\x00"}
	case isPrefix:
		return history.Prefix(prefix)
	default:
		return history.Key(text)
	}
}

func parseValue(text string) []byte {
	if text == "long" {
		return []byte(strings.Repeat("v", 300))
	}
	return []byte(text)
}
