package systemtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"tidal/roll/internal/system"
)

// Recording holds the answers of a cluster. It is safe for concurrent use.
type Recording struct {
	Nodes []system.Node `json:"nodes"`
	// Answers is keyed by the query, such as "status http://127.0.0.1:2379".
	Answers map[string]Answer `json:"answers"`

	mu sync.Mutex
	// isLive is set while the answers come from real servers.
	isLive bool
	asked  map[string]bool
}

// Answer is the result of one query.
type Answer struct {
	Value     json.RawMessage `json:"value,omitempty"`
	Error     string          `json:"error,omitempty"`
	IsUnknown bool            `json:"is_unknown,omitempty"`
}

// Start returns an empty recording of the nodes that a JSON text lists, for example
// [{"ID": "a", "Values": {"url": "http://127.0.0.1:2379"}}].
func Start(t *testing.T, nodesAsJSON string) *Recording {
	t.Helper()
	r := &Recording{Answers: map[string]Answer{}, isLive: true}
	if err := json.Unmarshal([]byte(nodesAsJSON), &r.Nodes); err != nil {
		t.Fatal(err)
	}
	return r
}

// Save writes the recording to testdata/NAME.json.
func (r *Recording) Save(t *testing.T, name string) {
	t.Helper()
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	path := pathOf(name)
	if err = os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		t.Fatal(err)
	}
	if err = os.WriteFile(path, append(text, '\n'), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Load reads testdata/NAME.json.
func Load(tb testing.TB, name string) *Recording {
	tb.Helper()
	text, err := os.ReadFile(pathOf(name))
	if err != nil {
		tb.Fatal(err)
	}
	r := &Recording{}
	if err = json.Unmarshal(text, r); err != nil {
		tb.Fatal(err)
	}
	return r
}

func pathOf(name string) string { return filepath.Join("testdata", name+".json") }

// Ask returns the answer to a query. While it records, it gets that answer from live.
func (r *Recording) Ask(query string, live func() ([]byte, error)) ([]byte, error) {
	if r.isLive {
		r.store(query, live)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.asked == nil {
		r.asked = map[string]bool{}
	}
	r.asked[query] = true

	answer, isRecorded := r.Answers[query]
	switch {
	case !isRecorded:
		return nil, fmt.Errorf("the recording has no answer to %s", query)
	case answer.IsUnknown:
		return nil, system.Unknownf("%s", answer.Error)
	case answer.Error != "":
		return nil, errorOf(answer.Error)
	}
	return answer.Value, nil
}

// errorOf turns a recorded text into an error again. It restores the causes that the rules tell apart.
func errorOf(text string) error {
	for _, cause := range []error{system.ErrTimeout, syscall.ECONNREFUSED} {
		if before, hasCause := strings.CutSuffix(text, cause.Error()); hasCause {
			return fmt.Errorf("%s%w", before, cause)
		}
	}
	return errors.New(text)
}

func (r *Recording) store(query string, live func() ([]byte, error)) {
	value, err := live()
	answer := Answer{Value: value}
	if err != nil {
		_, isUnknown := errors.AsType[*system.UnknownError](err)
		answer = Answer{Error: err.Error(), IsUnknown: isUnknown}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.Answers[query] = answer
}

// Asked returns the queries that were made so far.
func (r *Recording) Asked() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Sorted(maps.Keys(r.asked))
}
