package nats

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// ordersEdit changes what a node says about the stream ORDERS at one look, which counts from 0.
type ordersEdit func(node string, look uint64, orders *streamInfo)

// replayWithOrders replays a healthy cluster in which a leads.
func replayWithOrders(t *testing.T, edit ordersEdit) *cluster {
	t.Helper()
	replayed := replay(systemtest.Load(t, "2.15.2/healthy")).(*cluster)
	fetchRecorded := replayed.fetch

	var mu sync.Mutex
	looks := map[string]uint64{}
	replayed.fetch = func(ctx context.Context, address string) ([]byte, error) {
		text, err := fetchRecorded(ctx, address)
		if !strings.HasSuffix(address, pageOfEverything) {
			return text, err
		}

		var page jetStreamInfo
		if err = json.Unmarshal(text, &page); err != nil {
			return nil, err
		}
		page.Now = recordedNow()
		node := string(rune('a' + regexp.MustCompile(`\d:\d+/`).FindString(address)[0] - '1'))

		mu.Lock()
		defer mu.Unlock()
		edit(node, looks[node], &page.Accounts[1].Streams[0])
		looks[node]++
		return json.Marshal(page)
	}
	return replayed
}

func recordedNow() time.Time { return time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) }

func holding(first, last, missing uint64) streamState {
	messages := last - first + 1 - missing
	return streamState{FirstSequence: first, LastSequence: last, Messages: messages, Bytes: 10 * messages}
}

// on returns a value for the listed nodes, and 0 for the others.
func on(nodes, node string, value uint64) uint64 {
	if strings.Contains(nodes, node) {
		return value
	}
	return 0
}

// busyEnd gives each node another last sequence at each look.
func busyEnd(node string, look uint64) uint64 { return 10_000 + 1000*look + 7*uint64(node[0]-'a') }

// busyQueue has 400 waiting jobs, of which the listed nodes lack 69. Other jobs pass, and some are not yet acknowledged.
func busyQueue(lacking string, unsettled uint64) ordersEdit {
	return func(node string, look uint64, s *streamInfo) {
		end := busyEnd("a", look)
		s.Config.Retention = "workqueue"
		s.Config.MaxAge = 24 * time.Hour
		s.State = holding(1, end, end-400+on(lacking, node, 69))
		s.State.FirstTime = recordedNow()

		// The first look alone would explain the difference.
		s.Consumers[0].Delivered.Sequence = end
		s.Consumers[0].AckFloor.Sequence = end - unsettled
		if look == 0 {
			s.Consumers[0].AckFloor.Sequence = end - 100
		}
	}
}

// busyBucket has 69 keys fewer on c, which has also expired some sequences earlier than the others.
func busyBucket(expiredEarly uint64) ordersEdit {
	return func(node string, look uint64, s *streamInfo) {
		end := busyEnd("a", look)
		s.Config.MaxAge = time.Hour
		s.State = holding(end-5000+on("c", node, expiredEarly), end, 0)
		s.State.Messages = 3000 - on("c", node, 69)
		s.State.FirstSequence += 100 * (look % 2)
		s.State.FirstTime = recordedNow().Add(-time.Hour)
	}
}

func TestReplicasAtTheSamePositionMustAgree(t *testing.T) {
	const (
		cIsOdd      = "no: the replicas of stream ORDERS in account SHOP differ: c has .*"
		readerIsOdd = "no: the replicas of consumer BILLING .* differ: c is at message 0, .*"
	)
	ago := func(age time.Duration) time.Time { return recordedNow().Add(-age) }

	for name, c := range map[string]struct {
		edit ordersEdit
		want string
	}{
		"a hole":       {func(n string, _ uint64, s *streamInfo) { s.State = holding(1, 400, on("c", n, 139)) }, cIsOdd},
		"a lost front": {func(n string, _ uint64, s *streamInfo) { s.State = holding(1+on("c", n, 139), 400, 0) }, cIsOdd},
		"other bytes":  {func(n string, _ uint64, s *streamInfo) { s.State.Bytes = 100 + on("c", n, 1) }, cIsOdd},
		"a difference that passes": {func(n string, look uint64, s *streamInfo) {
			s.State = holding(1, 400, 5)
			if look < system.LooksAtADifference-1 {
				s.State = holding(1, 400, on("c", n, 5))
			}
		}, "yes"},
		"a busy stream": {func(n string, look uint64, s *streamInfo) { s.State = holding(1, busyEnd(n, look), 0) }, "yes"},
		"a hole in a busy stream": {func(n string, look uint64, s *streamInfo) {
			s.State = holding(1, busyEnd(n, look), on("c", n, 1))
		}, cIsOdd},
		"a hole under max_msgs": {func(n string, look uint64, s *streamInfo) {
			s.State = holding(busyEnd(n, look)-5000-on("c", n, 50), busyEnd(n, look), on("c", n, 50))
		}, cIsOdd},
		"a growing bucket": {func(n string, look uint64, s *streamInfo) { s.State = holding(1, busyEnd(n, look), busyEnd(n, look)/2) }, "yes"},
		"a hole in a growing bucket": {func(n string, look uint64, s *streamInfo) {
			end := busyEnd(n, look) - on("c", n, 20)
			s.State = holding(1, end, end/2+on("c", n, 50))
		}, cIsOdd},
		"a hole in a bucket of fixed keys": {func(n string, look uint64, s *streamInfo) {
			s.State = holding(1, busyEnd(n, look), busyEnd(n, look)-100+on("c", n, 1))
		}, cIsOdd},
		"a clock that expires early": {func(n string, _ uint64, s *streamInfo) {
			s.Config.MaxAge = time.Hour
			s.State = holding(1+on("c", n, 139), 400, on("ab", n, 20))
			s.State.FirstTime = ago(time.Hour - time.Second)
		}, "yes"},
		"a lost front that is not due": {func(n string, _ uint64, s *streamInfo) {
			s.Config.MaxAge = time.Hour
			s.State = holding(1+on("c", n, 139), 400, 0)
			s.State.FirstTime = ago(time.Minute)
		}, cIsOdd},
		"a hole in a busy stream that expires": {func(n string, look uint64, s *streamInfo) {
			s.Config.MaxAge = time.Second
			s.State = holding(busyEnd(n, look)-5000, busyEnd(n, look), on("c", n, 50))
		}, cIsOdd},
		"a queue that drops acknowledged messages late": {func(n string, _ uint64, s *streamInfo) {
			s.Config.Retention = "workqueue"
			s.State = holding(1+on("c", n, 139), 400, 0)
			s.Consumers[0].AckFloor.StreamSequence = 139
		}, "yes"},
		"a queue that has lost waiting messages": {func(n string, _ uint64, s *streamInfo) {
			s.Config.Retention = "workqueue"
			s.State = holding(1+on("c", n, 139), 400, 0)
			s.Consumers[0].AckFloor.StreamSequence = 138
		}, cIsOdd},
		"a hole in a busy queue":                     {busyQueue("c", 30), cIsOdd},
		"a busy queue with acknowledgements to come": {busyQueue("c", 69), "yes"},
		"a busy queue with one slow replica":         {busyQueue("bc", 30), "yes"},
		"a hole in a busy bucket with a TTL":         {busyBucket(20), cIsOdd},
		"a busy bucket whose clock expires early":    {busyBucket(69), "yes"},
		"a consumer has forgotten its place": {func(n string, _ uint64, s *streamInfo) {
			place := consumerPlace{Sequence: on("ab", n, 8), StreamSequence: on("ab", n, 8)}
			s.Consumers[0].Delivered = place
			s.Consumers[0].AckFloor = place
		}, readerIsOdd},
		"the leader of a consumer has skipped messages": {func(n string, _ uint64, s *streamInfo) {
			place := consumerPlace{Sequence: 3, StreamSequence: 3 + on("a", n, 5)}
			s.Consumers[0].Delivered = place
			s.Consumers[0].AckFloor = place
		}, "yes"},
	} {
		systemtest.Match(t, name, systemtest.Verdict(t, replayWithOrders(t, c.edit), stopOf("b")), c.want)
	}
}

func TestFollowersOfOldConsumersAreNotCompared(t *testing.T) {
	recording := systemtest.Load(t, "2.9.10/healthy")
	recording.Edit(t, streamsOfA, `"delivered": {\s*"consumer_seq": 0`, `"ack_floor": {"consumer_seq": 1, "stream_seq": 1}, "delivered": {"consumer_seq": 1, "stream_seq": 1`)
	systemtest.Match(t, "NATS 2.9", systemtest.Verdict(t, replay(recording), stopOf("a")), "yes")
}

func TestWhichServerMayStopBesideAnOddReplica(t *testing.T) {
	for _, c := range []struct{ odd, node, want, hint string }{
		{"c", "a", "no: the replicas .*", "the odd copy is on c: .* another server than n-a leads.*--replicas 3`"},
		{"c", "c", "yes: the replicas .* which a restart does not mend", ""},
		{"a", "a", "no: the replicas .*", "the odd copy is on a: .* another server than n-b leads.*"},
		{"bc", "a", "loss: stream ORDERS in account SHOP may lose what only a has: .*", ""},
		{"ab", "b", "no: the replicas .*", "c has more than a and b, and tidal cannot tell .*"},
	} {
		edit := func(n string, _ uint64, s *streamInfo) { s.State = holding(1, 400, on(c.odd, n, 139)) }
		systemtest.Match(t, c.odd+" "+c.node, systemtest.Verdict(t, replayWithOrders(t, edit), stopOf(c.node)), c.want)

		if c.hint != "" {
			_, err := replayWithOrders(t, edit).MayStop(t.Context(), stopOf(c.node))
			systemtest.Match(t, "the hint", fmt.Sprintf("%#v", err), `.*Hint:"`+c.hint+`", MayPass:false}`)
		}
	}

	withHole := replayWithOrders(t, func(n string, _ uint64, s *streamInfo) { s.State = holding(1, 400, on("c", n, 139)) })
	if _, err := withHole.chooseSuccessors(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"c", "b"}}); err == nil {
		t.Error("the handover overlooks the hole")
	}
}

func TestStreamIsNotHandedToAServerWithoutRoom(t *testing.T) {
	withFullDisks := func(nodes string) *cluster {
		replayed := replay(systemtest.Load(t, "2.15.2/healthy")).(*cluster)
		replayed.recipe.MachineOf = func(node string) system.Machine {
			if strings.Contains(nodes, node) {
				return systemtest.StoreMachine{Shortage: "the disk is full"}
			}
			return systemtest.StoreMachine{}
		}
		return replayed
	}

	successors, err := withFullDisks("b").chooseSuccessors(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}})
	systemtest.Match(t, "the successors", fmt.Sprint(successors, err), `map\[CACHE:\[n-b n-c\] ORDERS:\[n-c\]\] <nil>`)

	question := system.Question{Nodes: []string{"a"}, LogsIn: true}
	const needsB = "no: the quorum of stream ORDERS .* no room: on b, the disk is full"
	systemtest.Match(t, "one is full", systemtest.Verdict(t, withFullDisks("b"), question), needsB)
	for node, want := range map[string]string{"b": "yes", "c": needsB} {
		stopOfFollower := system.Question{Nodes: []string{node}, LogsIn: true}
		systemtest.Match(t, "the follower "+node+" stops", systemtest.Verdict(t, withFullDisks("b"), stopOfFollower), want)
	}
	systemtest.Match(t, "both are full", systemtest.Verdict(t, withFullDisks("bc"), question), "no: no follower of stream ORDERS .* the disk is full")

	question.IsLastLook = true
	systemtest.Match(t, "the last look", systemtest.Verdict(t, withFullDisks("bc"), question), "yes")

	atLimit := systemtest.Load(t, "2.15.2/healthy")
	atLimit.Edit(t, "config", `"store_dir"`, `"max_storage": 370, $0`)
	systemtest.Match(t, "at the limit", systemtest.Verdict(t, replay(atLimit), stopOf("a")), "no: no follower .* max_file_store")
}

func TestClientsMustFindTheSameOnAnotherServer(t *testing.T) {
	const outage = "outage: the clients of a would find no other server that equals it in "
	for name, c := range map[string]struct{ queries, pattern, replacement, want string }{
		"an account":         {`\.[23]:\d+/accountz\?acc=OLD`, `"OLD"`, `"NEW"`, outage + "the account OLD"},
		"one other has it":   {`\.2:\d+/accountz\?acc=OLD`, `"OLD"`, `"NEW"`, "yes"},
		"larger messages":    {varzOfA, `"max_connections"`, `"max_payload": 9, $0`, outage + "room for a message under max_payload"},
		"the others improve": {`\.[23]:\d+/varz`, `"max_connections"`, `"max_payload": 9, $0`, "yes"},
	} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		recording.Edit(t, c.queries, c.pattern, c.replacement)
		replayed := replay(recording).(*cluster)

		outages := func() string {
			q := stopOf("a")
			s := replayed.observe(t.Context())
			s.belongings = map[string]*belongings{}
			replayed.askForBelongings(t.Context(), &q, s)
			for _, harm := range s.effects(&q).Outages {
				if harm.Subject == "the clients of a" {
					return "outage: " + harm.String()
				}
			}
			return "yes"
		}
		systemtest.Match(t, name, outages(), c.want)

		replayed.recipe.Tolerance = func(facts.Fact) bool { return true }
		systemtest.Match(t, name+", once accepted", outages(), "yes")
	}
}

func TestSystemdDecidesWhetherTheOnlyReplicaIsErased(t *testing.T) {
	for setting, want := range map[string]string{
		"PrivateTmp=yes": `loss: stream FILE1 .* folder /tmp/nats/jetstream \(PrivateTmp=yes\) of c; .*`,
		"":               "loss: consumer READER [^;]*; outage: .*",
	} {
		recording := systemtest.Load(t, "2.15.2/few-replicas")
		recording.Edit(t, streamsOfC, `"/tmp/[^"]*"`, `"`+defaultStoreFolder+`"`)
		replayed := replay(recording).(*cluster)
		replayed.recipe.MachineOf = func(string) system.Machine { return systemtest.StoreMachine{ErasingSetting: setting} }

		systemtest.Match(t, setting, systemtest.Verdict(t, replayed, system.Question{Nodes: []string{"c"}, LogsIn: true}), want)
	}
}
