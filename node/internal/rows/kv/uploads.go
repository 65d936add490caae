package kv

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

const (
	// uploadBytes is the amount of a holder's large requests that a node reads and works on at a time. An owner replicates no
	// more at a time, so the excess would be buffered and forwarded only to be refused.
	uploadBytes = 6 << 20

	// A permit lapses, so that slow senders and requests that wait for something else do not exclude the others.
	// The times are generous for large bodies: a permit that lapses only because the node is busy admits more work, which makes
	// the next permit lapse. Each time is for a MiB, and a body counts as 2 MiB more than it has.
	arrivalPerMiB = 125 * time.Millisecond
	workPerMiB    = 750 * time.Millisecond
)

// errSlowSenders ends the wait of a body that only slow senders hold up.
var errSlowSenders = errors.New("the permits are held by slow senders")

// uploads queues the large requests of each holder.
type uploads struct {
	meter *quota.Meter

	mu     sync.Mutex // also guards the queues and the permits
	queues map[quota.Holder]*uploadQueue
}

type uploadQueue struct {
	free    *semaphore.Weighted
	permits map[*permit]struct{} // held or awaited
}

// permit is the permission to read a large body, and to work on it. The methods of a nil permit do nothing.
type permit struct {
	uploads *uploads
	holder  quota.Holder
	queue   *uploadQueue // nil once the permit has ended
	size    int
	arrived bool
	endWait context.CancelCauseFunc
	lapse   *time.Timer // nil while the permit is awaited
}

// acquire waits for a permit, in order of arrival. arrived means that the body is in memory. The error is errSlowSenders,
// context.DeadlineExceeded or the cause of ctx.
func (u *uploads) acquire(ctx context.Context, h quota.Holder, size int, arrived bool, wait time.Duration) (*permit, error) {
	ctx, stop := context.WithTimeout(ctx, wait)
	defer stop()
	ctx, endWait := context.WithCancelCause(ctx)
	defer endWait(nil)
	p := &permit{uploads: u, holder: h, size: size, arrived: arrived, endWait: endWait}
	u.join(p)
	if !p.queue.free.TryAcquire(p.weight()) {
		u.meter.Delayed(quota.Uploads)
		request := trace.From(ctx)
		stage := request.Enter(trace.Queue)
		defer request.Enter(stage)
		if p.queue.free.Acquire(ctx, p.weight()) != nil {
			p.release()
			return nil, context.Cause(ctx)
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	p.lapse = time.AfterFunc(p.term(), p.expire)
	return p, nil
}

func (u *uploads) join(p *permit) {
	u.mu.Lock()
	defer u.mu.Unlock()
	p.queue = u.queues[p.holder]
	if p.queue == nil {
		p.queue = &uploadQueue{free: semaphore.NewWeighted(uploadBytes), permits: map[*permit]struct{}{}}
		u.queues[p.holder] = p.queue
	}
	p.queue.permits[p] = struct{}{}
}

func (p *permit) weight() int64 { return int64(min(p.size, uploadBytes)) }

// term returns the time after which the permit lapses.
func (p *permit) term() time.Duration {
	mebibytes := p.size>>20 + 2
	if p.arrived {
		return time.Duration(mebibytes) * workPerMiB
	}
	return time.Duration(mebibytes) * arrivalPerMiB
}

func (p *permit) isHeld() bool {
	if p == nil {
		return false
	}
	p.uploads.mu.Lock()
	defer p.uploads.mu.Unlock()
	return p.queue != nil
}

// beginWork renews the permit of a body that has arrived. It reports false if the permit has lapsed.
func (p *permit) beginWork() bool {
	if p == nil {
		return false
	}
	p.uploads.mu.Lock()
	defer p.uploads.mu.Unlock()
	if !p.lapse.Stop() {
		return false
	}
	p.arrived = true
	p.lapse.Reset(p.term())
	return true
}

// expire ends a permit that has lapsed. If no body with a permit has arrived, the node waits only for the network, and
// the queue protects nothing. All waiting bodies are then read without a permit.
func (p *permit) expire() {
	defer p.release()
	p.uploads.mu.Lock()
	defer p.uploads.mu.Unlock()
	if p.queue == nil {
		return
	}
	for other := range p.queue.permits {
		if other.arrived && other.lapse != nil {
			return
		}
	}
	for other := range p.queue.permits {
		if !other.arrived {
			other.endWait(errSlowSenders)
		}
	}
}

// release passes the permit on. It may be called again.
func (p *permit) release() {
	if p == nil {
		return
	}
	p.uploads.mu.Lock()
	defer p.uploads.mu.Unlock()
	if p.queue == nil {
		return
	}
	if p.lapse != nil {
		p.lapse.Stop()
		p.queue.free.Release(p.weight())
	}
	delete(p.queue.permits, p)
	if len(p.queue.permits) == 0 {
		delete(p.uploads.queues, p.holder)
	}
	p.queue = nil
}

// pacedBytes is the amount of a client's input that is read between two waits for the processors.
const pacedBytes = 256 << 10

// pacedReader reads a client's input.
type pacedReader struct {
	in      io.Reader
	pace    func()
	unpaced int
}

// Paced returns a reader of a client's requests that gives way to the node's other work.
func (s *Service) Paced(in io.Reader) io.Reader {
	return &pacedReader{in: in, pace: s.o.PaceBody}
}

// Read implements io.Reader.
func (r *pacedReader) Read(p []byte) (int, error) {
	if r.unpaced >= pacedBytes {
		r.unpaced = 0
		r.pace()
	}
	n, err := r.in.Read(p)
	r.unpaced += n
	return n, err
}
