package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// Bounds of the time for which a node may be down before its replicas are rebuilt elsewhere.
const (
	DefaultRepairAfter = 10 * time.Minute
	MinRepairAfter     = 5 * time.Second
	MaxRepairAfter     = 30 * 24 * time.Hour
)

const (
	// MaxRemoval is the number of nodes that one Removal may name.
	MaxRemoval = 32
	// MaxListedMoves is the length of each list of moves in a Balance.
	MaxListedMoves = 100
)

// MoveReason is the cause of a change of a table's replicas.
type MoveReason string

// The reasons.
const (
	MoveOperator MoveReason = "operator"
	MoveRemoval  MoveReason = "removal"
	MoveRepair   MoveReason = "repair"
	MoveCount    MoveReason = "count"
	MoveZones    MoveReason = "zones"
	MoveLoad     MoveReason = "load"
)

// Text returns the reason in words.
func (r MoveReason) Text() string {
	switch r {
	case MoveOperator:
		return "ordered by an operator"
	case MoveRemoval:
		return "a node is leaving"
	case MoveRepair:
		return "a node is dead or full"
	case MoveCount:
		return "too few replicas"
	case MoveZones:
		return "uneven zones"
	case MoveLoad:
		return "uneven load"
	}
	return string(r)
}

// ReplicaCount is the body of PUT /v1/tables/{table}/replicas.
type ReplicaCount struct {
	Replicas int `json:"replicas"`
}

// Check returns a bad-request error unless a table can have that many replicas.
func (c ReplicaCount) Check() error {
	if c.Replicas < 1 || c.Replicas > MaxReplicas {
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("the replica count is %d: want 1 to %d", c.Replicas, MaxReplicas)}
	}
	return nil
}

// Removal is the body of POST /v1/cluster/removals. It applies to all of its nodes or to none.
type Removal struct {
	Nodes  []string `json:"nodes"`
	Dead   bool     `json:"dead,omitempty"`   // the nodes are down and will not return
	Cancel bool     `json:"cancel,omitempty"` // cancel the removal of the nodes
}

// Check returns a bad-request error unless the removal is well-formed.
func (r *Removal) Check() error {
	switch {
	case len(r.Nodes) == 0 || len(r.Nodes) > MaxRemoval:
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%d nodes are named: want 1 to %d", len(r.Nodes), MaxRemoval)}
	case r.Dead && r.Cancel:
		return &Error{Code: CodeBadRequest, Message: "dead and cancel exclude each other"}
	}
	for i, node := range r.Nodes {
		if err := CheckNode(node); err != nil {
			return err
		}
		if slices.Contains(r.Nodes[:i], node) {
			return &Error{Code: CodeBadRequest, Message: "node " + node + " is named twice"}
		}
	}
	return nil
}

// BalanceSettings is the body of PUT /v1/cluster/balance.
type BalanceSettings struct {
	Enabled     *bool  `json:"enabled,omitempty"`      // absent: unchanged
	RepairAfter string `json:"repair_after,omitempty"` // as "10m"; absent: unchanged
	// SkipSettling ends the pause that follows the start or stop of a node. It is not stored: the next start or stop
	// pauses the balancer again.
	SkipSettling bool `json:"skip_settling,omitempty"`
}

// Duration returns RepairAfter, 0 if it is absent, or a bad-request error.
func (s *BalanceSettings) Duration() (time.Duration, error) {
	if s.RepairAfter == "" {
		return 0, nil
	}
	d, err := duration.Parse(s.RepairAfter)
	if err != nil || d < MinRepairAfter || d > MaxRepairAfter {
		return 0, &Error{
			Code:    CodeBadRequest,
			Message: fmt.Sprintf("the repair delay is %q: want %s to %.0fh, as in 10m", clip.Input(s.RepairAfter), MinRepairAfter, MaxRepairAfter.Hours()),
			Hint:    duration.Units,
		}
	}
	return d, nil
}

// Balance is the answer of GET /v1/cluster/balance: the load of the nodes, and the moves of
// replicas that are under way or planned.
type Balance struct {
	Enabled     bool       `json:"enabled"`
	RepairAfter string     `json:"repair_after"`
	Paused      string     `json:"paused,omitempty"` // reason why optional moves are not started
	Nodes       []NodeLoad `json:"nodes"`
	Moving      int        `json:"tables_moving"`
	Moves       []Transfer `json:"moves"` // the largest moves in progress, up to MaxListedMoves
	Planned     int        `json:"tables_planned"`
	Plan        []Transfer `json:"plan"`              // the largest planned moves, as if the balancer were on and not paused
	Blocked     []string   `json:"blocked,omitempty"` // necessary changes that cannot proceed, with the cause
	// Settling is true if the balancer is paused only because a node has just started or stopped.
	Settling bool `json:"settling,omitempty"`
}

// NodeLoad is a node's share of the replicas, at present and after all moves.
type NodeLoad struct {
	Node            string `json:"node"`
	Zone            string `json:"zone,omitempty"`
	Live            bool   `json:"live"`
	Leaving         bool   `json:"leaving,omitempty"`
	Retired         bool   `json:"retired,omitempty"` // the node holds no replicas and is shutting down
	Voter           bool   `json:"meta_voter"`
	Replicas        int    `json:"replicas"` // voting replicas
	Bytes           int64  `json:"bytes"`    // on disk, estimated
	PlannedVoter    bool   `json:"planned_meta_voter"`
	PlannedReplicas int    `json:"planned_replicas"`
	PlannedBytes    int64  `json:"planned_bytes"`
}

// Transfer is a change of the nodes that hold a table.
type Transfer struct {
	Table  string     `json:"table"`
	From   []string   `json:"from,omitempty"`
	To     []string   `json:"to,omitempty"`
	Reason MoveReason `json:"reason"`
	Bytes  int64      `json:"bytes"` // of one replica, estimated
	// Progress is the part of the snapshot that has arrived, from 0 to 1; absent while none is sent.
	Progress *float64 `json:"progress,omitempty"`
	Rate     int64    `json:"bytes_per_second,omitempty"`
	// Waiting names what a move without progress waits for; absent while it progresses.
	Waiting string `json:"waiting,omitempty"`
}

// Route returns the nodes of a transfer in words, as "from a to d".
func (t *Transfer) Route() string { return route(strings.Join(t.From, ", "), strings.Join(t.To, ", ")) }

func route(from, to string) string {
	switch {
	case from == "":
		return "to " + to
	case to == "":
		return "from " + from
	case from == to: // the node's disk was replaced
		return "to the new disk of " + to
	}
	return "from " + from + " to " + to
}

// Rescaling reports whether a node is leaving, a repair may be due, or a replica may be moving, also outside the window.
func (s *Status) Rescaling() bool {
	return (s.Window != nil && s.Window.Total > len(s.Tables) && s.Window.States[TableMoving]+s.Window.States[TableDegraded] > 0) ||
		slices.ContainsFunc(s.Members, func(m Member) bool { return m.Leaving || (s.MetaLeader != "" && (!m.Live || m.DiskFull)) }) ||
		slices.ContainsFunc(s.Tables, func(t Table) bool { return t.Moving != "" })
}

// DefaultStay is the default time for which a hand-over pins a table to its new owner.
const DefaultStay = 10 * time.Minute

// HandOver is the body of PUT /v1/tables/{table}/owner.
type HandOver struct {
	// To is the new owner; "" selects any other eligible node.
	To string `json:"to,omitempty"`
	// TTL is the time for which the table is pinned to the new owner, as "10m"; "" is DefaultStay. The
	// pin ends earlier if that node drains or stops.
	TTL string `json:"ttl,omitempty"`
	// ID and Owner are optional preconditions: the table's id and the incarnation of its current owner.
	ID    *TableID     `json:"id,omitempty"`
	Owner *Incarnation `json:"owner,omitempty"`
	By    string       `json:"by,omitempty"` // operator's name; defaults to the client's name
}

// Duration returns the TTL, or a bad-request error.
func (h *HandOver) Duration() (time.Duration, error) { return parseTTL(h.TTL, DefaultStay) }

// Move is the body of POST /v1/tables/{table}/replicas: from one node to another.
type Move struct {
	From string `json:"from"`
	To   string `json:"to"`
}
