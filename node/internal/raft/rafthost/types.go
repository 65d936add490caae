package rafthost

import (
	"errors"
	"sync/atomic"
	"time"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/sys/notify"
)

// Errors of proposals, reads and hand-overs.
var (
	// ErrNotLeader: this replica does not lead its group; nothing was done.
	ErrNotLeader = errors.New("this replica does not lead its group")
	// ErrNotFollowing: this replica leads, gets no read index from a leader, or lacks the entries up to it.
	ErrNotFollowing = errors.New("this replica does not follow its leader closely")
	// ErrUnknown: raft accepted the proposal, and the leadership ended before its outcome was known.
	ErrUnknown = errors.New("the leadership was lost while the proposal was pending")
	// ErrBusy: a queue of the host is full; nothing was done.
	ErrBusy = errors.New("the node has too many pending requests")
	// ErrSlowDisk: the database is overloaded; nothing was done.
	ErrSlowDisk = errors.New("the disk does not keep up")
	// ErrNoGroup: the node holds no replica of the group; nothing was done.
	ErrNoGroup = errors.New("this node has no replica of the group")
	// ErrTransfer: the target did not take the group over in time.
	ErrTransfer = errors.New("the target did not take the group over")
	// ErrStopped: the host has ended; nothing was done.
	ErrStopped = errors.New("the node is stopping")
)

// Entry is a committed entry as a state machine sees it.
type Entry struct {
	Index, Term uint64
	// Elapsed is the time between the leader's previous proposal and this one, by its monotonic clock, in
	// whole milliseconds; 0 for the first of a term. Its sum is a clock on which all replicas agree.
	Elapsed time.Duration
	Data    []byte // empty: raft's own entry at the start of a term
}

// Machine is a group's state machine. It must be deterministic. Only the loop calls it.
type Machine interface {
	// Apply writes an entry's effect, and nothing else, into b. It returns the id of the entry's proposal
	// and the answer. An error stops the node.
	//
	// Any read or write of b may suspend the call until a later pass, so it must hold no lock meanwhile. If the
	// replica ends or takes a snapshot by then, b fails, and the machine is not used again.
	Apply(b *store.Batch, e Entry) (id [16]byte, answer any, err error)
	// Flush writes the state that the calls of Apply since the last Flush have buffered, into the same b.
	Flush(b *store.Batch)
	// Committed is called after b is committed to the database.
	Committed()
}

// Cutter is a Machine that needs to read the database exactly as of certain entries.
type Cutter interface {
	// Cut reports, after each Apply, whether the batch must end with that entry. Committed is then called
	// before any later entry is applied.
	Cut() bool
}

// SnapshotSink builds a replica's new Machine from an incoming snapshot. It runs outside the loop, so that the
// loop need not read hundreds of megabytes at the install.
type SnapshotSink interface {
	// Add consumes a pair of the machine's state; the key begins with its keyspace. It must not retain
	// either slice.
	Add(key, value []byte) error
	// Done is called once all pairs were added.
	Done() error
	// Machine returns the new machine. The loop calls it at most once, after the ingest.
	Machine() (Machine, error)
}

// GroupOptions describe a replica that the node holds.
type GroupOptions struct {
	Group   uint64
	Replica uint64            // raft id of the replica here
	Nodes   map[uint64]string // node of each replica of the group
	Machine Machine
	// Arrive returns the consumer of an incoming snapshot. The loop calls it, so it must not block. nil:
	// the replica accepts no snapshots.
	Arrive func() SnapshotSink
	// Voters is the first configuration, and First may write the machine's first
	// state; they are used only when the disk has no replica yet.
	Voters []uint64
	First  func(b *store.Batch)
	Gauge  *Gauge // may be nil
	// Frees reports whether proposed data only deletes, so that a full disk takes it; nil: none does.
	Frees func(data []byte) bool
	// Vital exempts the group from back-pressure, such as that of a full disk. It is for the few groups
	// without which the node cannot work.
	Vital bool
	// NeverQuiesce disables quiescing, and sends each commit index to the followers at once instead of with
	// the next heartbeat.
	NeverQuiesce bool
}

// Gauge publishes a replica's progress to readers outside the loop. Each value is stored after the fact
// that it describes.
type Gauge struct {
	Commit, Applied atomic.Uint64 // raft indexes
	Advanced        notify.Signal // fires after Applied has changed
	// Frontier is the highest commit index that a leader has announced to this follower. It exceeds Commit
	// while the follower lacks entries, or the leader has not confirmed its match.
	Frontier atomic.Uint64
	// Current is true if Commit and Frontier reflect the group's progress: the replica owns the group, or
	// its leader has announced a frontier in this term. Otherwise the lag is unknown.
	Current atomic.Bool
	// Whole is true if the replica has caught up with its group at least once.
	Whole atomic.Bool
	// Moved is the time of the last change of Applied, in nanoseconds of Options.Clock; 0: not since the
	// replica was opened.
	Moved atomic.Int64
	// Overruns counts the passes that have left committed entries unapplied, for lack of budget or for a slow disk.
	Overruns atomic.Uint64
	// Waiting is the time at which the oldest such entry was due, in nanoseconds of Options.Clock; 0: there is none.
	Waiting atomic.Int64
}

// Event is a change of a replica's State. The loop emits events in order.
type Event struct {
	Group      uint64
	Was, State State
}

// State is a replica's view of its group.
//
// Invariant: Owns implies Leads, and Leads implies Lead == Replica.
type State struct {
	Replica uint64
	Term    uint64
	Lead    uint64 // replica that leads, 0 while none is known
	Leads   bool
	Owns    bool // leads, and has applied an entry of its own term
}

// Progress is the status of a replica, for reports and for choosing hand-over targets.
type Progress struct {
	State

	Commit, Applied, Last uint64
	Conf                  Conf
	Peers                 []Peer // of a leader: the other replicas
}

// Peer is a leader's view of another replica.
type Peer struct {
	Replica uint64
	Node    string
	Voter   bool
	Match   uint64
	Lacks   int64 // approximate bytes of the committed entries after Match
	Active  bool  // has answered within the last election timeout
}

// Sender sends a batch of raft messages to a node. It must drop the batch rather than block.
type Sender interface {
	Send(node string, batch []byte)
}

// Defect injects a deliberate bug that a test must detect. The zero value injects none.
type Defect uint8

// The defects.
const (
	NoDefect               Defect = iota
	AckBeforeSync                 // responses are sent without a sync
	VoteNotPersisted              // a vote is not written
	CommitNotWithRows             // the stored commit does not move with the applied rows
	AckBeforeIngest               // a snapshot is acknowledged before it is ingested
	VoteNotInIngest               // an ingest overwrites the vote
	CutAboveApplied               // a log is truncated above the applied index
	LossySnapshot                 // a snapshot lacks the keyspace of the request ids
	CommitNotCapped               // a heartbeat's commit index is not capped at the follower's match
	QuietWithoutLeader            // a leaderless replica quiesces
	IncarnationNoDeath            // a peer's restart does not count as a failure
	NoWordToReturning             // followers are not probed on a new connection
	CampaignOnly                  // a replica campaigns without forgetting the suspected leader
	TimeoutNowFromAnyone          // any replica can force an election without a pre-vote
	StaleAppended                 // a deposed leader reports appended proposals as not done
	DeadFrames                    // messages from a node that is considered down are accepted
	ConfNotWithRows               // the configuration is stored one apply batch late
	VotersAtOnce                  // several voters change at once, and not through a joint configuration
	LeadersWord                   // a configuration is called settled as soon as its leader has applied it
	JointLeftByRaft               // only raft proposes the exit from a joint configuration
	CutBehindSnapshot             // entries that follow a snapshot in transit are truncated
	NoTurns                       // a pass applies all committed entries, whatever they cost
	FollowerReadsUnapplied        // a follower reads before it has applied the read index
	AnyReplicaAnswers             // a replica gives a read index without leading
	TwoAreAlwaysAQuorum           // a leader takes any follower's question for the confirmation of a quorum
	AnnouncedAnyTerm              // a follower commits an announced index, although its entry there is of an earlier term
)

// Options of a Stepper.
type Options struct {
	DB     *store.DB
	Sender Sender
	Events func(Event) // called from Pass
	// Start is the node's start counter. It keeps a delayed read index of an earlier run from answering a read.
	Start uint64
	// Clock is the time source of the gauges and of a pass's budget; nil: when the pass began.
	Clock func() time.Duration

	// Memo adds this node's record of its peers' progress to each batch, so that no write depends on an
	// acknowledgement that the disk does not remember. The loop calls it; may be nil.
	Memo func(b *store.Batch)

	// Diverged is told of replicas that hold committed entries which their groups have lost. They are closed by then, and
	// stay untouched for this run only. The loop calls it, and its error is fatal; nil: any divergence is fatal.
	Diverged func([]Divergence) error

	// Spare reports whether a full disk can take that many more bytes of rows, and counts them as used. The loop calls
	// it; nil: it can take none.
	Spare func(bytes int) bool

	// Shipper sends snapshots; nil: none are sent.
	Shipper Shipper
	// LogBytes limits the bytes that a group's log retains for lagging replicas; 0: 64 MiB. NodeLogBytes
	// limits all logs together; 0: 1 GiB.
	LogBytes, NodeLogBytes int64

	// ElectionTicks is the election timeout, in ticks; 0: 10. A tick is 100 ms in production.
	ElectionTicks int
	// Stagger is the delay between the campaigns of a group's voters after their leader fails; 0: 50 ms.
	// Prefer scores the voters' nodes: the highest score campaigns first. With a tie or a nil Prefer, the
	// lowest replica id does.
	Stagger time.Duration
	Prefer  func(group uint64, node string) uint64
	// PassRows is a pass's budget for applying entries, in the rows of store.Meter; 0: 16,384.
	PassRows int
	// Defers promises a call of RunDeferred soon after HasDeferred. NewHost sets it. Without it, no proposal waits for
	// earlier entries, and commit indexes travel with the heartbeats.
	Defers bool
	// LogCache bounds the log tails in memory, in bytes; 0: 64 MiB.
	LogCache     int
	NeverQuiesce bool // disables quiescing for all groups, to measure its benefit
	Defect       Defect
}

// Limits of a group.
const (
	maxMessage     = 128 << 10 // bytes of entries in one append message
	maxCommitted   = 4 << 20   // bytes of committed entries that wait to be applied
	maxUncommitted = 16 << 20  // bytes that a leader has appended and not committed
	maxInflight    = 4 << 20   // bytes sent to a follower and not answered
	maxInflightN   = 256       // messages, likewise
	maxQueued      = 16 << 20  // bytes of proposals that wait for raft
	maxPass        = 8 << 20   // bytes of entries in one pass; its last group may exceed this
	entryHeader    = 1         // version of an entry's header
)
