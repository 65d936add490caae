package backup

// This file keeps a restore from filling the links between the nodes, for which the applications beside it would wait.
//
// A quick commit proves only that the links of its own table are fast: a table with one replica may cross none at all. So
// the tables with the same owner and replicas have a window of their own, which begins small. Such groups still share
// links with each other, so a batch also needs room in one window for the whole restore.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/inflight"
	"tidal/node/kit/sleep"
)

// links names the way of a table's rows from its owner to its replicas.
type links struct {
	owner    string
	replicas string
}

// pace limits the bytes in flight of the tables that use the same links.
type pace struct {
	ownLinks *inflight.Window
	allLinks *inflight.Window
	replicas *replicaWait
}

// paces holds the paces of one restore. It is not safe for concurrent use, but each pace is.
type paces struct {
	describe describeTable
	allLinks *inflight.Window
	stuck    stuckNodes
	byLinks  map[links]*pace
}

func newPaces(describe describeTable) *paces {
	return &paces{describe: describe, allLinks: inflight.NewWindow(), byLinks: map[links]*pace{}}
}

// of returns the pace of a table.
func (p *paces) of(table *api.Table) *pace {
	var nodes []string
	for _, replica := range table.Replicas {
		nodes = append(nodes, replica.Node)
	}
	slices.Sort(nodes)
	used := links{owner: cmp.Or(table.Owner, table.Place), replicas: strings.Join(nodes, " ")}

	if p.byLinks[used] == nil {
		replicas := &replicaWait{describe: p.describe, stuck: &p.stuck}
		p.byLinks[used] = &pace{ownLinks: inflight.NewWindow(), allLinks: p.allLinks, replicas: replicas}
	}
	return p.byLinks[used]
}

// batchSize returns the size in bytes at which a batch ends.
func (p *pace) batchSize() int { return min(p.ownLinks.Size(), p.allLinks.Size()) }

// send waits for room, and commits a batch. That counts as in flight until the replicas beyond its quorum have it too.
func (p *pace) send(ctx context.Context, table string, bytes int, commit func() error) error {
	replicate := func() error {
		if err := commit(); err != nil {
			return err
		}
		p.replicas.afterBatch(ctx, table, bytes)
		return nil
	}
	return p.ownLinks.Send(ctx, bytes, func() error { return p.allLinks.Send(ctx, bytes, replicate) })
}

// A commit needs only a quorum, so its time says nothing about a replica behind a slow link. A restore would then queue
// table after table for that node, and the applications that use the node would wait behind all of them. So the restore
// also waits for the other replicas, and the window learns from that time.

const (
	// smallestAwaitedBatch is the size below which a batch cannot fill a link, and is not worth a question.
	smallestAwaitedBatch = 16 << 10

	replicaPollInterval = 10 * time.Millisecond
	// promptReplicaTime is the time within which replicas count as keeping up.
	promptReplicaTime = 50 * time.Millisecond
	// replicaPatience is the time after which a replica counts as stuck. It must not hold up the restore, whose tables
	// are closed meanwhile.
	replicaPatience = 5 * time.Second

	// mostUnawaitedBatches limits the batches that follow each other without a question, while all replicas keep up.
	mostUnawaitedBatches = 7
)

// describeTable returns a table with the lag of its replicas.
type describeTable func(ctx context.Context, table string) (api.Table, error)

// stuckNodes holds the nodes for which a restore waits no longer.
type stuckNodes struct {
	mu    sync.Mutex
	nodes []string
}

func (s *stuckNodes) add(nodes []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes = append(s.nodes, nodes...)
}

func (s *stuckNodes) has(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.nodes, node)
}

// replicaWait waits until the replicas of a table have its last batch. The tables that use the same links share it.
type replicaWait struct {
	describe describeTable
	stuck    *stuckNodes

	mu sync.Mutex
	// Each question costs round trips, so they become rarer while the replicas keep up.
	batchesBetweenQuestions int
	batchesUntilQuestion    int
}

// afterBatch returns once the live replicas have a committed batch of so many bytes. If it cannot find that out, it
// returns at once, because the batch is safe on a quorum.
func (w *replicaWait) afterBatch(ctx context.Context, table string, bytes int) {
	if bytes < smallestAwaitedBatch || !w.isQuestionDue() {
		return
	}

	committed := time.Now()
	for {
		waited := time.Since(committed)
		lagging := w.laggingNodes(ctx, table)
		if len(lagging) == 0 || waited > replicaPatience || !sleep.For(ctx, replicaPollInterval) {
			w.learn(waited, lagging)
			return
		}
	}
}

func (w *replicaWait) isQuestionDue() bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.batchesUntilQuestion--
	return w.batchesUntilQuestion < 0
}

func (w *replicaWait) laggingNodes(ctx context.Context, table string) []string {
	ctx, cancel := context.WithTimeout(ctx, replicaPatience)
	defer cancel()
	described, err := w.describe(ctx, table)
	if err != nil {
		return nil
	}

	var nodes []string
	for _, replica := range described.Replicas {
		isAwaited := replica.Live && replica.Voter && !w.stuck.has(replica.Node)
		if isAwaited && replica.Lag != nil && *replica.Lag > 0 {
			nodes = append(nodes, replica.Node)
		}
	}
	return nodes
}

func (w *replicaWait) learn(waited time.Duration, stillLagging []string) {
	w.stuck.add(stillLagging)

	w.mu.Lock()
	defer w.mu.Unlock()

	if waited <= promptReplicaTime {
		w.batchesBetweenQuestions = min(2*w.batchesBetweenQuestions+1, mostUnawaitedBatches)
	} else {
		w.batchesBetweenQuestions = 0
	}
	w.batchesUntilQuestion = w.batchesBetweenQuestions
}
