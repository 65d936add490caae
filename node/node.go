package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/certs/registry"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/datadir"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/space"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/front/listener"
	"tidal/node/internal/front/server"
	"tidal/node/internal/observe/crashes"
	"tidal/node/internal/observe/events"
	"tidal/node/internal/observe/latency"
	"tidal/node/internal/observe/logtail"
	"tidal/node/internal/observe/metrics"
	"tidal/node/internal/observe/overview"
	"tidal/node/internal/ops/admin"
	"tidal/node/internal/ops/compare"
	"tidal/node/internal/ops/export"
	"tidal/node/internal/ops/orders"
	"tidal/node/internal/ops/scale"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/placement/ready"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/requests"
	"tidal/node/internal/rows/router"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/pace"
	"tidal/node/internal/sys/process"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/watchdog"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
	"tidal/pki"
)

// ErrSetup is wrapped by configuration and storage errors that a restart cannot fix. Run waits out
// transient problems, such as a port in use.
var ErrSetup = errors.New("the node cannot run")

// ErrLocked is wrapped by errors about a data directory that another process has locked.
var ErrLocked = datadir.ErrLocked

// databaseFolder holds the database, inside the data directory.
const databaseFolder = "db"

var errDone = errors.New("the node has stopped")

// node holds the parts of one running node, from the start of Run until it returns.
//
// prepare opens the storage and creates the parts. Then one goroutine, which runs lifecycle, takes
// the node through its phases and carries out a stop or a restart. Other goroutines only request a
// stop or a restart, through contexts and channels. The port answers health probes before the
// storage is open, so code that can run that early must not assume that the parts exist.
type node struct {
	o        Options
	log      *slog.Logger
	phase    atomic.Pointer[ready.Phase]
	fatal    chan error // receives the error of a failed disk
	watchdog *watchdog.Watchdog
	space    *space.Monitor
	files    process.Descriptors

	restart        restart
	trials         *orders.Trials
	nextStart      *orders.NextStart
	notReady       func() []api.Reason
	lock           *datadir.Lock
	keys           *pki.Keypair // nil in a plaintext cluster
	db             *store.DB
	stepper        *rafthost.Stepper
	host           *rafthost.Host
	outbox         *rafthost.Outbox
	tables         *owner.Tables
	net            *peer.Transport
	cluster        *cluster.Cluster
	admin          *admin.Admin
	overview       *overview.Overview
	scale          *scale.Controller
	router         *router.Router
	server         *server.Server
	cancelRequests context.CancelCauseFunc // cuts off the remaining client requests
	port           port
	handshakes     *pace.Turnstile          // for the TLS handshakes of clients
	listener       *listener.Inheritable    // nil until the port is bound
	backlog        *listener.AbandonCounter // nil until the port is bound
	// closings counts what the stop or restart has closed. Only lifecycle's goroutine uses it.
	closings requests.Closings
	// drainBegan is the time at which the node last went from serving to draining, or zero if it
	// never has. Only the goroutine of lifecycle uses it.
	drainBegan time.Time
	meters     *metrics.Meters
	events     *events.Feed
	started    time.Time
	identity   identity.Identity

	requests  *requests.Counter
	crashes   *crashes.History
	traffic   *traffic.Table
	budgets   quota.Meter
	latencies *latency.Meters
	logTail   *logtail.Tail
	certs     *certwatch.Watcher
	registry  *registry.Service
	// seenHandshakes records the TLS handshakes. It is kept outside certs, because the port accepts
	// connections before certs is created.
	seenHandshakes certwatch.Handshakes
	checker        *compare.Checker
	rows           *kv.Service
	exporter       *export.Exporter
	handler        peerHandler

	receiver     *rafthost.Receiver
	snapshotPace *pace.Limiter // limits the rate of sent and received snapshots
}

// Run runs a node. When ctx ends, the node hands over its tables, serves until requests cease, and
// Run returns nil. Closing stopNow stops it immediately. After an order to restart in place, Run
// returns a *RestartError. Errors that wrap ErrSetup need an operator.
func Run(ctx context.Context, stopNow <-chan struct{}, o Options) error {
	n := newNode(&o)
	n.enter(ready.Prepare)
	stopTrialReports := n.reportTrialProgress(ctx)
	defer stopTrialReports()
	start, cancelStart := until(ctx, stopNow)
	defer cancelStart()
	defer n.closePort()

	prepare := func() error {
		return watchdog.WhileAlive(n.alive, func() error { return n.prepare(start) })
	}
	if failed, err := n.guarded(prepare); err != nil {
		if failed {
			return err // closing a failed database may block forever
		}
		return n.abortStart(err)
	}

	// Start the node's tasks. They outlive ctx, because a graceful stop needs them.
	run, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	g, run := errgroup.WithContext(run)
	watching, disarm := context.WithCancel(context.WithoutCancel(ctx))
	defer disarm()
	g.Go(func() error { return n.watchdog.Run(run, n.host, disarm) })
	g.Go(func() error { return process.Trim(run, n.host.Awake) })
	g.Go(func() error { return n.certs.Run(run, n.o.Reload, n.reload) })
	g.Go(func() error { return n.keepHandshakes(run) })
	n.maintainDisk(run, g)
	g.Go(func() error { return n.lifecycle(ctx, run, g) })
	g.Go(func() error {
		select {
		case <-run.Done():
		case <-stopNow:
			stop(errDone)
		}
		return nil
	})

	go n.watchdog.Watch(watching.Done(), n.host, n.log, n.alive, n.stallCause)
	ended := make(chan error, 1)
	go func() { ended <- g.Wait() }()

	// Wait until the tasks have ended, or until the node cannot go on.
	var err error
	select {
	case err = <-ended:
	case err = <-n.fatal:
		n.enter(ready.Stop) // the last log line before the error
		// The raft loop may be blocked in the failed database. It must stay blocked, because its
		// next step would depend on lost data. The process exits without waiting for it.
		stop(err)
		return n.diskError(err)
	case <-n.watchdog.Expired():
		stop(ErrStalled)
		return fmt.Errorf("%w: %s", ErrStalled, n.stallCause())
	case <-n.restart.timedOut:
		stop(ErrSlowClose)
		return ErrSlowClose
	}

	stop(errDone)
	if errors.Is(err, errDone) {
		err = nil
	}
	n.enter(ready.Stop)
	select {
	case fatal := <-n.fatal: // the root cause of any error from the loop
		return n.diskError(fatal)
	default:
	}

	// Record a regular stop if the node was told to stop, even if the stop was cut short, or if the
	// node refused to start. The next run must not count either case as a crash.
	if ctx.Err() != nil || errors.Is(err, ErrSetup) {
		n.markRun(ctx, n.crashes.MarkStopped)
	}
	if err == nil {
		return n.closeAll()
	}
	return n.exitError(err)
}

// newNode returns a node that has opened nothing.
func newNode(o *Options) *node {
	if o.Disk == nil {
		o.Disk = vfs.Default
	}
	n := &node{o: *o, fatal: make(chan error, 1), started: time.Now(), latencies: latency.New(), logTail: logtail.New()}
	n.log = slog.New(slog.NewMultiHandler(o.Log.Handler(), n.logTail.Handler())).With("node", o.Config.Node.ID)
	n.watchdog = watchdog.New(o.Limits.StallAfter, o.Limits.StallEnd)
	n.restart = restart{wanted: make(chan restartTarget, 1), timedOut: make(chan struct{})}
	n.files = process.DivideDescriptors()
	n.handshakes = listener.NewTurnstile(n.brakeHandshakes)
	return n
}

func (n *node) notice(what Notice) {
	if n.o.Notice != nil {
		n.o.Notice(what)
	}
}

func (n *node) status(text string) {
	if n.o.Status != nil {
		n.o.Status(text)
	}
}

func (n *node) alive() {
	if n.o.Alive != nil {
		n.o.Alive()
	}
}

func (n *node) currentPhase() ready.Phase { return *n.phase.Load() }

func (n *node) enter(p ready.Phase) {
	was := n.phase.Swap(&p)
	if was != nil && *was == p {
		return
	}
	if p == ready.Drain && *was == ready.Serving {
		n.drainBegan = time.Now()
	}
	n.log.Info("phase", "phase", string(p))
	if n.events != nil {
		e := api.Event{Kind: api.EventPhase, Member: n.o.Config.Node.ID, To: string(p)}
		if was != nil {
			e.From = string(*was)
		}
		n.events.Emit(e)
	}
}

// prepare binds the port, opens storage and builds the parts, without contacting peers. It retries
// transient errors until ctx ends.
func (n *node) prepare(ctx context.Context) error {
	c := n.o.Config
	err := n.retryTransient(ctx, func() error { return n.loadKeys(ctx) })
	if err != nil {
		return err
	}

	n.server = n.newServer()
	n.port.report("waiting for its data directory")
	if err = n.listenEarly(ctx); err != nil {
		return err
	}

	err = n.retryTransient(ctx, func() (err error) {
		n.lock, err = datadir.Acquire(c.Node.Data, n.o.Lock)
		n.o.Lock = nil // Acquire has reused or closed it
		return err
	})
	if err != nil {
		return err
	}

	n.port.report("opening its database")
	n.space = space.New(c, n.o.Disk, n.log)
	n.snapshotPace = pace.New(n.o.Limits.SnapshotRate)
	// Check the format first: a later release's database may not even open. A damaged format file is
	// rewritten below.
	err = store.CheckFormat(n.o.Disk, formatFile(c))
	if _, newer := errors.AsType[store.NewerError](err); newer {
		return err
	}

	n.db, err = store.Open(filepath.Join(c.Node.Data, databaseFolder), store.Options{
		FS:            n.o.Disk,
		Log:           n.log,
		Fatal:         n.reportFatal,
		NoSpace:       n.space.OnNoSpace,
		Paced:         true,
		SideloadBytes: n.o.Limits.SideloadBytes,
		Full:          n.space.Full,
		OpenFiles:     n.files.Database,
		CacheBytes:    c.Disk.CacheBytes(),
		Synced:        n.latencies.Synced,
		// The database's background work gives way while TLS handshakes queue up, because waiting
		// clients keep opening more connections until one succeeds.
		Yield:   n.handshakes.Crowded,
		Copying: func() bool { return n.snapshotPace.Rate() > 0 },
		Opening: func(file string, offset int64) {
			n.port.report(fmt.Sprintf("opening its database, at byte %d of %s", offset, file))
		},
	})
	if err != nil {
		return err
	}

	// Begin a new incarnation of the node.
	suffix := rand.Uint32() //nolint:gosec // distinguishes copies of a disk, not for security
	if err = n.checkEmptied(); err != nil {
		return err
	}
	if n.identity, err = identity.Load(n.db, c.Cluster.Name, c.Node.ID, newDiskID(), suffix); err != nil {
		return err
	}
	if err = store.WriteNote(n.o.Disk, formatFile(c), n.db.Format()); err != nil {
		return err
	}

	n.log = n.log.With("incarnation", n.identity.Incarnation.String())
	n.space.SetLog(n.log)
	n.crashes = crashes.Load(c.Node.Data, n.identity.Incarnation.Start, time.Now())
	n.markRun(ctx, n.crashes.MarkRunning)
	return n.build()
}

// lifecycle takes the node through its phases. The end of ctx asks for a graceful stop, whereas the
// node's parts keep working until the context run ends. After the stop, lifecycle returns errDone,
// which makes g cancel run.
func (n *node) lifecycle(ctx, run context.Context, g *errgroup.Group) error {
	n.port.report("opening its replicas")
	if err := n.cluster.Open(run); err != nil {
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}

	early := defects.On(n.o.Faults.LeaseBeforeListen) && n.cluster.Formed() // a new node must listen to form the cluster
	if early {
		n.join(run, g)
		n.awaitLease(ctx, run)
	}
	n.certs.RefuseRevoked(run) // uses the revocations in the stored metadata
	if defects.On(n.o.Faults.ListenDelay > 0) {
		sleep.For(run, n.o.Faults.ListenDelay)
	}

	n.enter(ready.Listen)
	start, cancelStart := until(ctx, run.Done())
	defer cancelStart()
	err := n.retryTransient(start, func() error { return n.listen(run) })
	switch {
	case errors.Is(err, errDone):
		return err
	case err != nil:
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}

	context.AfterFunc(run, func() { n.cancelRequests(context.Cause(run)) })
	g.Go(n.port.wait)
	g.Go(func() error { return n.serveMetrics(run) })
	n.requests.Load(n.backlog.Counts)
	n.server.Open() // from here on, requests wait for the routes that peers will send
	if !early {
		n.join(run, g)
		n.awaitLease(ctx, run)
	}

	stopping := run.Err() != nil || ctx.Err() != nil
	if !stopping && n.restart.ordered.Load() == nil {
		n.enter(ready.Serving)
		n.server.OpenHTTP2()
		n.notice(NoticeReady)
	}
	n.serveUntilStop(ctx, run)
	return errDone
}

// join starts the parts that communicate with peers.
func (n *node) join(run context.Context, g *errgroup.Group) {
	n.enter(ready.Start)
	g.Go(func() error {
		n.certs.AwaitMissed(run)
		return nil
	})
	g.Go(func() error { return n.net.Run(run) })
	g.Go(func() error { return n.outbox.Run(run, n.host) })
	g.Go(func() error { return n.cluster.Run(run) })
	g.Go(func() error { return n.overview.Run(run) })
	g.Go(func() error { return n.scale.Run(run) })
	g.Go(func() error { return n.registry.Run(run) })
	g.Go(func() error {
		return n.events.Run(run, events.Polled{
			Claim: n.cluster.Drain.Claim,
			Sent:  n.outbox.Sent,
			Taken: n.receiver.Taken,
		})
	})
	g.Go(func() error { return n.tables.Maintain(run) })
	g.Go(func() error { return n.exporter.Run(run) })
	g.Go(func() error { return n.checker.Run(run) })
	g.Go(func() error { return n.trials.Run(run) })
	g.Go(func() error { return n.nextStart.Run(run) })
}

// awaitLease waits until the node has its lease, or is told to stop or restart.
func (n *node) awaitLease(ctx, run context.Context) {
	for !n.cluster.Lease.Held() && n.restart.ordered.Load() == nil {
		select {
		case <-n.cluster.Changed():
		case <-time.After(100 * time.Millisecond): // covers a change between Held and Changed
		case <-ctx.Done():
			return
		case <-run.Done():
			return
		}
	}
}

// until returns a context that ends with ctx, or once done is closed.
func until(ctx context.Context, done <-chan struct{}) (context.Context, context.CancelFunc) {
	both, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-done:
			cancel()
		case <-both.Done():
		}
	}()
	return both, cancel
}

// reload reloads the certificates on a signal. It notifies the supervisor only while serving, since
// in other phases the supervisor waits for a start or a stop.
func (n *node) reload(ctx context.Context) {
	serves := n.currentPhase() == ready.Serving
	if serves {
		n.notice(NoticeReloading)
	}
	n.certs.Reload(ctx)
	if serves {
		n.notice(NoticeReady)
	}
}
