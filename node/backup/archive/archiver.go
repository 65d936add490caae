package archive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/backup/bucket"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

const (
	neededLevel = 4
	// firstBaseRetry is the pause after the first failed attempt to store a base. The pause doubles
	// with each further failure, because each attempt reads all tables.
	firstBaseRetry = time.Minute
	pruneEvery     = time.Hour
)

// Errors that end an archiver.
var (
	ErrOtherCluster = errors.New("the archive belongs to another cluster")
	ErrConfined     = errors.New("the archiver may not read all tables")
	ErrLevel        = errors.New("an archive needs feature level 4")
	ErrUnstored     = errors.New("the archiver has stopped without storing the last changes")
)

var errBase = errors.New("store a base")

// Options configure an Archiver.
type Options struct {
	Client     *client.Client
	Store      bucket.Store
	Recipients Recipients
	Every      time.Duration // the interval between two segments
	BaseEvery  time.Duration
	Keep       time.Duration // how long old runs are kept; 0 means for ever
	Rate       int64         // limits the reading for bases, copies and scans, as in backup.CreateOptions
	Log        *slog.Logger
	Now        func() time.Time // the wall clock of this machine
}

// Health describes the progress of an Archiver. Its times are zero until the first base and segment
// are stored.
type Health struct {
	Verdict

	Base         time.Time // when the last successful base began
	TablesBehind int
	Gaps         int64 // how often a table's changes were compacted before they were stored
	Failures     int64
	Losses       int // the number of incidents that nobody has acknowledged
}

// Archiver copies one cluster into a bucket continuously.
//
// It writes a series of runs. A run begins with a base, which is a full backup. Then, at each
// interval of Options.Every, a round reads what has changed and stores it as a segment. Changes
// come from the log of a history table, and from a scan of any other table. After Options.BaseEvery
// the next run begins. The old run goes on until the new one has its first segment, so that there
// is no gap between them. For example, a restore of 14:30 from a run that began at 02:00 reads that
// base and applies the segments up to 14:30.
//
// Call Run once. Health may be called from any goroutine.
type Archiver struct {
	o       Options
	cluster api.ClusterID

	// earlyRunEnds lists the recent times at which a run had to be replaced ahead of schedule.
	earlyRunEnds []time.Time
	losses       lossWatch
	leftovers    leftovers

	mu           sync.Mutex
	health       Health
	current      string        // the name of the run that determines the health
	lastAccepted time.Time     // when that run last had a round that the bucket did not refuse
	refusedFor   time.Duration // how long the bucket has been refusing that run's segments
	baseErr      error         // why the last attempt at a base has failed, or nil
}

// New returns an Archiver that does nothing until Run.
func New(o Options) *Archiver { return &Archiver{o: o, health: Health{Verdict: assess(nil)}} }

// Health returns the current state of the archiver. It may be called from any goroutine.
func (a *Archiver) Health() Health {
	losses := len(a.losses.unacknowledged())
	a.mu.Lock()
	defer a.mu.Unlock()
	health := a.health
	health.Losses = losses
	return health
}

func (a *Archiver) report(change func(*Health)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change(&a.health)
}

func (a *Archiver) makeCurrent(runName string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.current = runName
	a.baseErr = nil
}

// publish updates the archiver's health after a round, unless the run is no longer the current one.
// refused means that the bucket refuses the run's segment.
func (a *Archiver) publish(runName string, v Verdict, tablesBehind int, refused bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if runName != a.current {
		return
	}
	a.health.Verdict = v
	a.health.TablesBehind = tablesBehind
	if !refused {
		a.lastAccepted = time.Now()
	}
	a.refusedFor = time.Since(a.lastAccepted)
}

func (a *Archiver) failBase(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.baseErr = err
	a.health.Failures++
}

func (a *Archiver) baseFault() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.baseErr == nil {
		return ""
	}
	return storedBaseFault + a.baseErr.Error()
}

// Run archives until ctx ends, and then stores a last segment. Once it has stored a base, it
// survives any outage of the bucket or the cluster, and fails only if a different cluster appears
// at the endpoints. After a stop, the error wraps ErrUnstored unless the archive has all writes
// from before the stop.
func (a *Archiver) Run(ctx context.Context) error {
	err := a.prepare(ctx)
	var r *run
	if err == nil {
		a.freeSpace(ctx)
		r, err = a.beginRun(ctx, "")
	}
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("%w: its first base was not complete", ErrUnstored)
	case err != nil:
		return err
	}

	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	tasks.Go(func() { a.keepPruning(ctx) })
	tasks.Go(func() { a.keepCheckingLosses(ctx) })

	var result chan error // receives the result of the newest run
	for r != nil {
		result = make(chan error, 1)
		r = a.followUntilReplaced(ctx, r, &tasks, stop, result)
	}

	err = <-result
	if cause := context.Cause(ctx); errors.Is(cause, ErrOtherCluster) {
		return cause
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnstored, err)
	}
	return nil
}

// followUntilReplaced lets the run r store segments in the background. When the next run is due, it
// begins that run and returns it. r is stopped only once the next run has a segment, so that there
// is no gap between them. If ctx ends first, followUntilReplaced returns nil. The error from
// r.follow is sent on the channel result.
func (a *Archiver) followUntilReplaced(ctx context.Context, r *run, tasks *sync.WaitGroup, stop context.CancelCauseFunc, result chan<- error) *run {
	following, replace := context.WithCancel(ctx)
	defer replace()
	tasks.Go(func() {
		err := r.follow(following)
		if errors.Is(err, ErrOtherCluster) {
			stop(err)
		}
		result <- err
	})

	select {
	case <-time.After(max(time.Until(r.began.Add(a.o.BaseEvery)), a.o.Every)):
	case <-r.successor:
		// The run needs a successor ahead of schedule. Each base reads all tables, so the next one waits the longer,
		// the more runs have recently ended early.
		a.earlyRunEnds = append(a.earlyRunEnds, time.Now())
		a.earlyRunEnds = slices.DeleteFunc(a.earlyRunEnds, func(t time.Time) bool { return time.Since(t) > crashMemory })
		nextBase := r.began.Add(pauseAfter(len(a.earlyRunEnds)))
		sleep.For(ctx, time.Until(nextBase))
	case <-ctx.Done():
	}

	// r goes on storing segments until this function returns, so a base that fails leaves no gap.
	for retry := firstBaseRetry; ctx.Err() == nil; {
		a.freeSpace(ctx)
		next, err := a.beginRun(ctx, r.name)
		if err == nil || ctx.Err() != nil {
			return next
		}
		if errors.Is(err, ErrOtherCluster) {
			stop(err)
			break
		}

		pause := max(a.o.Every, retryPause)
		if errors.Is(err, errBase) {
			pause = retry
			retry = min(2*retry, longestPause)
		}
		a.failBase(err)
		a.o.Log.WarnContext(ctx, "the base has failed", "error", err, "retry_in", pause)
		sleep.OrWake(ctx, pause, r.successor)
	}
	return nil
}

// prepare checks that the cluster has the needed feature level, and that the store does not belong
// to another cluster. If many archivers have crashed recently, it then waits until the next base is
// allowed.
func (a *Archiver) prepare(ctx context.Context) error {
	level, err := a.o.Client.Level(ctx)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if level.Level < neededLevel {
		return fmt.Errorf("%w, and the cluster has level %d", ErrLevel, level.Level)
	}

	status, err := a.o.Client.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	a.cluster = status.ClusterID

	clusters, err := listClusters(ctx, a.o.Store)
	if err != nil {
		return err
	}
	if len(clusters) > 0 && !slices.Contains(clusters, a.cluster.String()) {
		return fmt.Errorf("%w: it has the id %s, and cluster %s has %s", ErrOtherCluster, strings.Join(clusters, ", "), status.Cluster, a.cluster)
	}

	stored, err := openCluster(ctx, a.o.Store, a.cluster.String(), OpenOptions{Now: status.Time, Newest: true})
	if err != nil {
		return err
	}
	if pause := stored.nextBase().Sub(status.Time); pause > 0 {
		a.o.Log.WarnContext(ctx, "many archivers have crashed, so the next base waits", "pause", pause.Round(time.Second))
		sleep.For(ctx, pause)
	}
	return ctx.Err()
}

// listTables returns the cluster's tables and time, as a quorum confirms them.
func (a *Archiver) listTables(ctx context.Context) (api.Status, error) {
	s, err := a.o.Client.FreshStatus(ctx)
	if changed, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		s.ClusterID = changed.Got
		err = nil
	}
	if err != nil {
		return s, fmt.Errorf("list the tables: %w", err)
	}
	return s, a.checkCluster(s.ClusterID)
}

// checkGrants returns an error if the archiver's grants do not cover all tables. Without this
// check, a table that is hidden from the archiver would be recorded as dropped.
func (a *Archiver) checkGrants(ctx context.Context) error {
	list, err := a.o.Client.Access(ctx)
	if err != nil {
		return fmt.Errorf("read the grants: %w", err)
	}
	if slices.ContainsFunc(list.Clients, func(c api.Access) bool { return c.Client == list.Caller && !c.HasAllTables() }) {
		return fmt.Errorf("%w: it needs `tidal access grant %s=reader --table '*'`", ErrConfined, list.Caller)
	}
	return nil
}

func (a *Archiver) checkCluster(id api.ClusterID) error {
	if id != a.cluster {
		return fmt.Errorf("%w: the id at the endpoints has changed from %s to %s", ErrOtherCluster, a.cluster, id)
	}
	return nil
}

// beginRun starts a new run by storing its base and its first segment. replaces names the previous
// run of this process, or is "" for the first.
func (a *Archiver) beginRun(ctx context.Context, replaces string) (*run, error) {
	earlier, err := a.checkLosses(ctx)
	if err != nil {
		return nil, err
	}
	if err = a.checkGrants(ctx); err != nil {
		return nil, err
	}
	status, err := a.listTables(ctx)
	if err != nil {
		return nil, err
	}

	r := newRun(a, &status, earlier)
	a.o.Log.InfoContext(ctx, "base begun", "run", r.name, "tables", len(status.Tables))

	// The manifest lists the parts of the base, and the first segment has the manifest's checksum, so they are stored
	// in this order.
	base, err := r.copies.storeBase(ctx, r.clock)
	if err == nil {
		a.compareWithLastRun(ctx, base, earlier)
		err = r.storeManifest(ctx, base, earlier, replaces)
	}
	if err == nil {
		err = r.firstRound(ctx)
	}
	if err != nil {
		r.release()
		r.giveUp(ctx, base)
		return nil, fmt.Errorf("%w: %w", errBase, err)
	}

	a.losses.expect(r.name)
	a.report(func(h *Health) { h.Base = status.Time })
	return r, nil
}

func (r *run) storeManifest(ctx context.Context, base *copyJob, earlier *Archive, replaces string) error {
	m := manifest{
		Format:    firstFormat,
		Cluster:   base.contents.Cluster,
		ClusterID: r.a.cluster,
		Run:       r.name,
		Parts:     base.Parts,
		Tables:    len(base.Tables),
		Plain:     plainTables(&base.contents),
		Scans:     true,
		Follows:   earlier.lastSegmentNumbers(),
		Keys:      r.a.o.Recipients.names(),
		Runs:      earlier.inventory(),
		Keep:      int64(r.a.o.Keep / time.Second),
	}
	if replaces != "" {
		m.Follows[replaces] = wholeRun
	}
	for _, gap := range base.contents.Missing {
		m.Missing = append(m.Missing, gap.Table)
	}

	content, err := json.Marshal(m)
	if err != nil {
		return err
	}

	base.sent = append(base.sent, r.nameOf(manifestName))
	if err = r.putPatiently(ctx, manifestName, content, objectTimeout); err != nil {
		return err
	}

	took := time.Since(r.began).Round(time.Millisecond)
	r.a.o.Log.InfoContext(ctx, "base stored", "run", r.name, "tables", m.Tables, "bytes", base.contents.Size, "took", took)
	r.chain.beginAfter(content)
	r.reporter.recordManifest(&m, content)
	return nil
}

// giveUp deletes the base of a run that has failed before its first segment. In a bucket that is
// nearly full, the base would take up the room that the current run needs for its segments.
func (r *run) giveUp(ctx context.Context, base *copyJob) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	first := r.chain.last
	if first.number > 1 || (first.number == 1 && !r.isGone(ctx, first.String())) {
		return // a segment may have arrived, and then the run can be restored
	}
	r.a.leftovers.add(base.sent)
	r.a.deleteLeftovers(ctx)
}

// leftovers lists the objects of failed bases and copies until they are deleted. It is safe for
// concurrent use.
type leftovers struct {
	mu    sync.Mutex
	names []string
}

func (l *leftovers) add(names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.names = append(l.names, names...)
}

func (l *leftovers) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	names := l.names
	l.names = nil
	return names
}

// deleteLeftovers deletes the objects of failed bases and copies. If that fails, it keeps the
// remaining names for its next call.
func (a *Archiver) deleteLeftovers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	names := a.leftovers.take()
	for i, name := range names {
		if err := a.o.Store.Delete(ctx, name); err != nil {
			a.o.Log.WarnContext(ctx, "the parts of a failed backup were not deleted", "error", err)
			a.leftovers.add(names[i:])
			return
		}
	}
}
