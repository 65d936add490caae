package api

import (
	"encoding/json"
	"fmt"
	"time"

	"tidal/node/kit/clip"
)

// Size limits of a roll's journal, in bytes.
const (
	MaxRollText = 2048      // each text field
	MaxRollPlan = 256 << 10 // a plan or a report
	MaxRollData = 16 << 10  // the data of one node
)

// RollSilence is the time without a renewal after which another operator may take over a roll.
const RollSilence = 15 * time.Second

// RollStatus is the overall state of a roll.
type RollStatus string

// The statuses. A roll that runs or is paused holds the cluster's one lock.
const (
	RollRunning RollStatus = "running"
	RollPaused  RollStatus = "paused"
	RollDone    RollStatus = "done"
	RollAborted RollStatus = "aborted"
)

// Open reports whether the roll holds the lock.
func (s RollStatus) Open() bool { return s == RollRunning || s == RollPaused }

// Requests to the holder of a running roll.
const (
	RollAskPause = "pause"
	RollAskAbort = "abort"
)

// Roll is a roll with its journal: the answer of GET /v1/rolls/{roll}.
type Roll struct {
	ID      uint64          `json:"id"`    // counted from 1 in each cluster
	Epoch   uint64          `json:"epoch"` // increases with each takeover and each new roll
	By      string          `json:"by"`    // operator that holds the roll
	Status  RollStatus      `json:"status"`
	Ask     string          `json:"ask,omitempty"` // pending request to the holder: pause or abort
	Why     string          `json:"why,omitempty"` // reason for a pause or an abort
	Began   time.Time       `json:"began"`
	Changed time.Time       `json:"changed"`
	Plan    json.RawMessage `json:"plan,omitempty"`
	Report  json.RawMessage `json:"report,omitempty"`
	Nodes   []RollNode      `json:"nodes,omitempty"` // sorted by node id
	// Silent is the time since the last contact with a running roll's holder, in milliseconds. After
	// RollSilence another operator may take over.
	Silent *int64 `json:"operator_silent_ms,omitempty"`
}

// Alone returns the time since the last contact with a running roll's holder, and whether another
// operator may take over.
func (r *Roll) Alone() (time.Duration, bool) {
	if r.Status != RollRunning || r.Silent == nil {
		return 0, false
	}
	silent := time.Duration(*r.Silent) * time.Millisecond
	return silent, silent >= RollSilence
}

// RollNode is one node's record in a roll.
type RollNode struct {
	Node  string          `json:"node"`
	State string          `json:"state"` // current state
	Note  string          `json:"note,omitempty"`
	Data  json.RawMessage `json:"data,omitempty"`
	Steps []RollStep      `json:"steps"` // most recent transitions, oldest first
}

// RollStep is a state transition of a node in a roll.
type RollStep struct {
	State string    `json:"state"`
	At    time.Time `json:"at"`
}

// RollList is the response of GET /v1/rolls: the newest first, without plans, reports and nodes.
type RollList struct {
	Rolls []Roll `json:"rolls"`
}

// RollAction is an operation on a roll. Numbers are in the meta group's log: append only.
type RollAction byte

// The actions.
const (
	RollStart  RollAction = iota + 1 // take the lock
	RollTake                         // take over a roll that is paused or whose holder is silent
	RollNote                         // record the state of a node
	RollEnd                          // pause, finish or abort the roll
	RollAsk                          // ask its holder to pause or to abort
	RollUnlock                       // release the lock by force
	RollRenew                        // heartbeat of the holder
)

// String returns the action's name, as in paths.
func (a RollAction) String() string {
	switch a {
	case RollStart:
		return "start"
	case RollTake:
		return "take"
	case RollNote:
		return "note"
	case RollEnd:
		return "end"
	case RollAsk:
		return "ask"
	case RollUnlock:
		return "unlock"
	case RollRenew:
		return "renew"
	}
	return fmt.Sprintf("action%d", byte(a))
}

// RollChange is the body of POST /v1/rolls and POST /v1/rolls/{roll}/ACTION. Each
// action takes some of the fields.
type RollChange struct {
	Epoch  uint64          `json:"epoch,omitempty"`  // the caller's epoch; for take, the epoch to replace
	By     string          `json:"by,omitempty"`     // for start, take and unlock; defaults to the client's name
	Force  bool            `json:"force,omitempty"`  // for take: even if the holder is active
	Node   string          `json:"node,omitempty"`   // for note
	State  string          `json:"state,omitempty"`  // for note
	Note   string          `json:"note,omitempty"`   // for note
	Status RollStatus      `json:"status,omitempty"` // for end
	Ask    string          `json:"ask,omitempty"`    // for ask
	Why    string          `json:"why,omitempty"`    // for end and unlock
	Data   json.RawMessage `json:"data,omitempty"`   // the plan for start, the node's data for note, the report for end
}

// Check returns a bad-request or too-large error if the change is invalid for the action.
func (c *RollChange) Check(a RollAction) error {
	if err := c.checkFields(a); err != nil {
		return err
	}
	switch a {
	case RollNote:
		if err := CheckNode(c.Node); err != nil {
			return err
		}
		if c.State == "" {
			return &Error{Code: CodeBadRequest, Message: "the note has no state"}
		}
	case RollEnd:
		if c.Status != RollPaused && c.Status != RollDone && c.Status != RollAborted {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the status is %q: want paused, done or aborted", clip.Input(string(c.Status)))}
		}
	case RollAsk:
		if c.Ask != RollAskPause && c.Ask != RollAskAbort {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the field ask is %q: want pause or abort", clip.Input(c.Ask))}
		}
	case RollStart, RollTake, RollUnlock, RollRenew:
	}
	for _, s := range []string{c.By, c.State, c.Note, c.Why} {
		if len(s) > MaxRollText {
			return &Error{Code: CodeTooLarge, Message: fmt.Sprintf("a text of the roll has %d bytes: the limit is %d", len(s), MaxRollText)}
		}
	}
	limit := MaxRollPlan
	if a == RollNote {
		limit = MaxRollData
	}
	if len(c.Data) > limit {
		return &Error{Code: CodeTooLarge, Message: fmt.Sprintf("the roll's data has %d bytes: the limit is %d", len(c.Data), limit)}
	}
	return nil
}

// checkFields returns a bad-request error for a field that the action does not accept. Every
// action accepts Epoch and By.
func (c *RollChange) checkFields(a RollAction) error {
	for _, f := range []struct {
		name  string
		given bool
		takes bool
	}{
		{"force", c.Force, a == RollTake},
		{"node", c.Node != "", a == RollNote},
		{"state", c.State != "", a == RollNote},
		{"note", c.Note != "", a == RollNote},
		{"status", c.Status != "", a == RollEnd},
		{"ask", c.Ask != "", a == RollAsk},
		{"why", c.Why != "", a == RollEnd || a == RollUnlock},
		{"data", len(c.Data) > 0, a == RollStart || a == RollNote || a == RollEnd},
	} {
		if f.given && !f.takes {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%s of a roll takes no %q", a, f.name)}
		}
	}
	return nil
}

// RollProgress is the member "progress" of a RollNode's data. The operator's process writes it
// so that other processes can follow the roll. The figures cover the whole cluster.
type RollProgress struct {
	At        time.Time `json:"at"`
	Waiting   string    `json:"waiting,omitempty"` // condition that the roll waits for on this node
	Requests  uint64    `json:"requests"`
	Refused   uint64    `json:"refused"`
	P99Before float64   `json:"p99_before_ms"`
	P99During float64   `json:"p99_during_ms"`
}

// Progress returns the progress recorded with the node's state, or nil if there is none.
func (n *RollNode) Progress() *RollProgress {
	var data struct {
		Progress *RollProgress `json:"progress"`
	}
	if json.Unmarshal(n.Data, &data) != nil {
		return nil
	}
	return data.Progress
}
