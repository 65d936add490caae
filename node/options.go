package node

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/rows/kv"
	"tidal/node/rules/trial"
)

// Options configure a node and connect it to its environment.
type Options struct {
	Config  config.Config
	Version string // the release's version, as shown to peers and users
	// Levels are the supported feature levels; zero means those of the release.
	Levels api.Levels
	Log    *slog.Logger
	Listen func(ctx context.Context, network, address string) (net.Listener, error)
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	// Disk holds the node's files, except the directory lock; nil means the real file system.
	Disk vfs.FS
	// Predecessor is set by package recovery when this node forms a new cluster to replace an old
	// one. It is the id of the old cluster, whose nodes stop serving when they reach the new one.
	Predecessor api.ClusterID
	// Lock is the directory lock inherited in a restart in place, or nil.
	Lock *os.File
	// PortInherited means that Listen returns a socket that was already open when this process
	// started. Requests then wait for the storage to open, however long that takes.
	PortInherited bool
	// PortFixed means that the supervisor owns the socket, so that a restart cannot change its
	// address.
	PortFixed bool
	// NextConfig reads and validates the configuration that the next start would use. Optional.
	NextConfig func() (config.Config, error)
	// Program is the binary that runs after a restart in place. If it is nil, this node cannot be
	// restarted in place.
	Program Program
	// Trials runs a new binary on trial before it is installed. Only tidal's own command sets it.
	// If it is nil, a restart installs its binary at once.
	Trials trial.Process
	// Notice receives state changes for a supervisor. Optional.
	Notice func(Notice)
	// Status receives the reason that the start is delayed. Optional.
	Status func(text string)
	// Alive is called several times a second while the node starts or makes progress. Optional.
	Alive func()
	// Reload triggers an immediate reload of the certificate files, which are also polled every few
	// seconds. Optional.
	Reload <-chan os.Signal
	Faults Faults
	Limits Limits

	// frontEnd gives a test the row service, so that it can add a protocol of its own. It may be nil.
	frontEnd func(*kv.Service)
}

// Program manages the node's binary and its possible replacements, identified by SHA-256. Errors
// that the client can act on are *api.Error.
type Program interface {
	// Check verifies that the local binary with the hash sha256 can run this node, and describes
	// that binary. An empty sha256 selects the installed binary, which is the one at the node's
	// path. The error is shown to the operator.
	Check(ctx context.Context, sha256 string) (api.Program, error)
	// Prepare performs in advance the steps of Install that can fail. A repeated call only verifies
	// their result. If sha256 is empty, Prepare verifies that the installed binary has not changed:
	// its hash must equal checked, which Check has returned.
	Prepare(sha256, checked string) error
	// Install puts a prepared binary at the node's path and keeps the old one. Every later start
	// runs the new binary. If sha256 is empty, Install does nothing.
	Install(sha256 string) error
	// Stage stores and checks an uploaded binary.
	Stage(ctx context.Context, sha256 string, content io.Reader) (api.Program, error)
	// List returns the local binaries.
	List(ctx context.Context) (api.Programs, error)
}

// Limits bound the resources spent on lagging replicas, and the duration of stalls. Zero means the
// default.
type Limits struct {
	// LogBytes is the amount of raft log that one table retains for a lagging replica. The default
	// is 64 MiB.
	LogBytes int64
	// NodeLogBytes is the same limit for all of the node's logs together. The default is 1 GiB.
	NodeLogBytes int64
	// SnapshotRate is the maximum snapshot traffic, in bytes a second. The default is 64 MiB.
	SnapshotRate int64
	// SideloadBytes is the size from which a log entry gets a file of its own. The default is 256 KiB.
	SideloadBytes int

	// CompareEvery is the interval between comparisons of a table's replicas. The default is 1 h.
	CompareEvery time.Duration

	// StallAfter is the time for which the raft loop may be blocked before the node reports a
	// stall. The default is 1 s.
	StallAfter time.Duration
	// StallEnd is the time for which a stall may last before the node exits. The default is 30 s.
	StallEnd time.Duration
}

// Notice is a state change reported to the process's supervisor.
type Notice uint8

// The notices.
const (
	NoticeReady      Notice = iota + 1 // the node has its lease and takes requests
	NoticeStopping                     // the node is stopping
	NoticeRestarting                   // the node restarts in place; NoticeReady follows
	NoticeReloading                    // the node reloads its certificates; NoticeReady follows
)

// Faults are ways to break a node on purpose. Each reproduces a defect that its test must catch. The defects exist only
// in a build with the tag faults.
type Faults struct {
	ListenDelay       time.Duration // pause between opening storage and serving requests
	LeaseBeforeListen bool          // publish the lease before anything listens
	NoPatience        bool          // return the first routing error instead of retrying
	HandOverHold      time.Duration // time without an owner in each hand-over
	AdvertiseMember   bool          // put the member list's address into the lease
	NoAddressProof    bool          // grant leases without dialling their address
	NeverQuiet        bool          // tick all groups, always
	CertsCut          bool          // close connections at once when certificates change
	NoFrontier        bool          // ignore the commit indexes that leaders announce
	NoRequestIDs      bool          // disable the dedup cache
	StaleReads        bool          // answer reads without asking whether the table is still owned
	AckBeforeSync     bool          // acknowledge entries before they are durable
	UnsetFrontier     bool          // count a replica as caught up before a leader has announced its commit index
	AnyTarget         bool          // hand tables over to replicas that are behind
	AdmitOlder        bool          // admit an outdated disk
	FlipValues        bool          // corrupt stored values
	NoApplyTurns      bool          // propose and apply writes at once, whatever they cost
	NoAnswerBudget    bool          // build answers at once, whatever memory they take
	NoScanTurns       bool          // read and encode any number of answers at a time

	IssuerClock time.Duration // offset of the clock that dates the certificates this node issues

	// These override timeouts for slow machines. A node counts as down once it has been silent for
	// SuspectAfter or stalled for StallAfter. A node that has crashed gets tables again once it has
	// been up for ReturnAfter. Zero means the default.
	SuspectAfter, StallAfter, ReturnAfter time.Duration
	// SettleAfter is the balancer's pause after a node has started or stopped. Zero means 30 s.
	SettleAfter time.Duration
}
