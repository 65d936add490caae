package valkey

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"tidal/roll/internal/system"
)

// fakeNode is the only primary of a cluster, with one counter for all keys.
type fakeNode struct {
	mu          sync.Mutex
	counter     int
	evictedKeys int
	address     string // the one that it announces, or ""
	refusal     string // the error with which it answers INCR, or ""
}

func (n *fakeNode) change(edit func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	edit()
}

func (n *fakeNode) answer(words []string) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	text := strconv.Itoa(n.counter)
	switch command := strings.Join(words, " "); {
	case words[0] == "INCR" && n.refusal != "":
		return "-" + n.refusal + "\r\n"
	case words[0] == "INCR":
		n.counter++
		text = strconv.Itoa(n.counter)
	case command == commandInfo:
		text = fmt.Sprintf("server_mode:cluster\r\nrun_id:1\r\nevicted_keys:%d\r\n", n.evictedKeys)
	case command == commandNodes:
		text = "1 " + cmp.Or(n.address, ":0") + "@0 myself,master - 0 0 1 connected 0-16383\n"
	}
	return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text)
}

func (n *fakeNode) serve(connection net.Conn) {
	defer connection.Close()
	requests := redis.NewConn(connection, 0, 0) // A request has the form of an answer with a list.
	for {
		words, err := redis.Strings(requests.Receive())
		if err != nil {
			return
		}
		if _, err = connection.Write([]byte(n.answer(words))); err != nil {
			return
		}
	}
}

func startCanary(t *testing.T) (*fakeNode, system.Canary) {
	t.Helper()
	server, node := startFakeNode(t, "a")
	return server, beginCanary(t, system.CanaryStart{}, node)
}

func beginCanary(t *testing.T, start system.CanaryStart, nodes ...system.Node) system.Canary {
	t.Helper()
	recipe := system.Recipe{Nodes: nodes, Getenv: func(string) string { return "" }, Timeout: time.Minute}
	writer := open(recipe).Canary()
	if err := writer.Begin(start); err != nil {
		t.Fatal(err)
	}
	return writer
}

func startFakeNode(t *testing.T, id string) (*fakeNode, system.Node) {
	t.Helper()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	server := &fakeNode{}
	go func() {
		for {
			connection, acceptErr := listener.Accept()
			if acceptErr != nil {
				return
			}
			go server.serve(connection)
		}
	}()

	host, port, _ := net.SplitHostPort(listener.Addr().String())
	return server, system.Node{ID: id, Values: map[string]string{"host": host, "port": port}}
}

func TestCanaryCountsLostWritesButNoEvictedOnes(t *testing.T) {
	for _, c := range []struct {
		evictedKeys    int
		writesAfterIt  bool
		wantLostWrites uint64
	}{{0, false, 2}, {0, true, 2}, {1, false, 0}, {1, true, 0}} {
		server, writer := startCanary(t)
		err := errors.Join(writer.Attempt(t.Context(), 1), writer.Attempt(t.Context(), 2))

		server.change(func() { server.counter, server.evictedKeys = 0, c.evictedKeys })
		if c.writesAfterIt {
			err = errors.Join(err, writer.Attempt(t.Context(), 3))
		}

		lost, searchErr := writer.LostWrites(t.Context())
		if err = errors.Join(err, searchErr); err != nil || lost != c.wantLostWrites {
			t.Errorf("%+v: %d writes count as lost: %v", c, lost, err)
		}
	}
}

func TestCanaryCountsNoWritesOfEarlierRollsAsLost(t *testing.T) {
	server, node := startFakeNode(t, "a")
	server.change(func() { server.counter = 100 })
	first := beginCanary(t, system.CanaryStart{}, node)
	err := errors.Join(first.Attempt(t.Context(), 1), first.Attempt(t.Context(), 2))
	resumed := beginCanary(t, system.CanaryStart{Earlier: first.Save()}, node)
	if err = errors.Join(err, resumed.Attempt(t.Context(), 1)); err != nil {
		t.Fatal(err)
	}

	for _, step := range []struct {
		counter        int
		wantLostWrites uint64
	}{{102, 1}, {50, 3}, {0, 3}} {
		server.change(func() { server.counter = step.counter })
		if lost, searchErr := resumed.LostWrites(t.Context()); searchErr != nil || lost != step.wantLostWrites {
			t.Errorf("%+v: %d writes count as lost: %v", step, lost, searchErr)
		}
	}
}

func TestCanaryReadsOnlyIfTheShardWasFullBeforeTheRoll(t *testing.T) {
	server, writer := startCanary(t)
	attempt := func(refusal string) error {
		server.change(func() { server.refusal = refusal })
		return writer.Attempt(t.Context(), 1)
	}

	if err := errors.Join(attempt("OOM command not allowed"), attempt("")); err != nil {
		t.Fatal(err)
	}
	if err := attempt("OOM command not allowed"); err == nil {
		t.Error("a shard that fills up during the roll fails no attempt")
	}
}

func TestResumedCanaryFindsTheLossOfEarlierWrites(t *testing.T) {
	server, node := startFakeNode(t, "a")
	first := beginCanary(t, system.CanaryStart{}, node)
	if err := errors.Join(first.Attempt(t.Context(), 1), first.Attempt(t.Context(), 2)); err != nil {
		t.Fatal(err)
	}
	server.change(func() { server.counter = 0 })

	// The second run finds the loss, and the third must neither forget it nor count it twice.
	saved := first.Save()
	for run := 2; run <= 3; run++ {
		resumed := beginCanary(t, system.CanaryStart{Earlier: saved}, node)
		err := resumed.Attempt(t.Context(), 1)
		lost, searchErr := resumed.LostWrites(t.Context())
		if err = errors.Join(err, searchErr); err != nil || lost != 2 {
			t.Errorf("run %d counts %d lost writes: %v", run, lost, err)
		}
		saved = resumed.Save()
	}
}

func TestKeysThatExpireDuringAPauseAreUnknownUnlessTheyWereSearched(t *testing.T) {
	for _, wasSearched := range []bool{false, true} {
		server, node := startFakeNode(t, "a")
		first := beginCanary(t, system.CanaryStart{}, node)
		err := first.Attempt(t.Context(), 1)
		if wasSearched {
			_, err = first.LostWrites(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}

		server.change(func() { server.counter = 0 })
		longAgo := regexp.MustCompile(`"renewed_at":"\d+`).ReplaceAll(first.Save(), []byte(`"renewed_at":"2001`))
		lost, err := beginCanary(t, system.CanaryStart{Earlier: longAgo}, node).LostWrites(t.Context())
		if lost != 0 || system.IsUnknown(err) == wasSearched {
			t.Errorf("searched: %t; %d writes count as lost: %v", wasSearched, lost, err)
		}
	}
}

func TestCanaryAvoidsANodeThatIsAway(t *testing.T) {
	skipped, skippedNode := startFakeNode(t, "a")
	_, servingNode := startFakeNode(t, "b")
	skipped.change(func() { skipped.refusal = "CLUSTERDOWN" })

	writer := beginCanary(t, system.CanaryStart{Away: []string{"a"}}, skippedNode, servingNode)
	if err := writer.Attempt(t.Context(), 1); err != nil {
		t.Error(err)
	}
}

func FuzzSavedCanaryOfValkey(f *testing.F) {
	f.Add([]byte(`{"version":1,"counters":{"0":7},"renewed_at":"2999-01-01T00:00:00Z","lost":1}`))
	f.Fuzz(func(t *testing.T, earlier []byte) {
		writer := open(system.Recipe{Nodes: []system.Node{{ID: "a"}}}).Canary()
		if writer.Begin(system.CanaryStart{Earlier: earlier}) == nil && !json.Valid(writer.Save()) {
			t.Errorf("%q is not saved again", earlier)
		}
	})
}
