package inflight

import (
	"context"
	"sync"
	"time"

	"tidal/node/kit/sleep"
)

const (
	// smallestWindow is the size at which a window begins. It takes 50 ms on links of 10 Mbit/s.
	smallestWindow = 32 << 10

	// largestWindow keeps a fast network busy. An owner replicates at most 6 MiB of large writes at once anyway.
	largestWindow = 8 << 20

	// allowedDelay is the time that the bytes in flight may add to a commit, and so to the write of an application.
	allowedDelay = 300 * time.Millisecond

	// longestRest limits the rest after a slow commit, whose cause may have been an election.
	longestRest = 3 * time.Second
)

// Window is the number of bytes that one job may have in flight, over all of its tables. It begins small, grows while
// commits stay quick, and shrinks when one is slow. Its methods may be called from any goroutine.
type Window struct {
	// turn is held by the first sender that waits for room, so that small batches cannot overtake a large one for ever.
	turn chan struct{}
	// batchEnded wakes that sender.
	batchEnded chan struct{}

	mu       sync.Mutex
	size     int
	inFlight int
	// baseTime is the time of a commit that carries almost nothing. It consists of round trips and of the disks' syncs,
	// which smaller batches would not shorten.
	baseTime time.Duration
	// restEnds is the time before which no batch begins, because the last one was slow.
	restEnds time.Time
}

// NewWindow returns a window of the smallest size.
func NewWindow() *Window {
	return &Window{turn: make(chan struct{}, 1), batchEnded: make(chan struct{}, 1), size: smallestWindow}
}

// Size returns the present size in bytes. A writer ends a batch when it has reached that size.
func (w *Window) Size() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.size
}

// NextBatch returns how many of the first items make the next batch, and their size in bytes. It takes at least one
// item, however large that is.
func NextBatch[Item any](w *Window, items []Item, bytesOf func(*Item) int) (count, bytes int) {
	size := w.Size()
	for count < len(items) && bytes < size {
		bytes += bytesOf(&items[count])
		count++
	}
	return count, bytes
}

// Send waits until the window has room for a batch of so many bytes, and then returns the result of commit. A batch
// that is larger than the window is sent alone.
func (w *Window) Send(ctx context.Context, bytes int, commit func() error) error {
	inFlightAtStart, err := w.awaitRoom(ctx, bytes)
	if err != nil {
		return err
	}

	started := time.Now()
	err = commit()
	took := time.Since(started)

	w.mu.Lock()
	defer w.mu.Unlock()

	// A refusal can be quick on any link, because nothing was replicated.
	if err == nil {
		w.adjust(inFlightAtStart, took)
	}

	w.inFlight -= bytes
	select {
	case w.batchEnded <- struct{}{}:
	default:
	}
	return err
}

// awaitRoom counts the bytes as in flight, and returns the new total.
func (w *Window) awaitRoom(ctx context.Context, bytes int) (inFlight int, err error) {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
	case <-ctx.Done():
		return 0, ctx.Err()
	}

	for {
		if rest := w.remainingRest(); rest > 0 && !sleep.For(ctx, rest) {
			return 0, ctx.Err()
		}
		if inFlight, hasRoom := w.takeRoom(bytes); hasRoom {
			return inFlight, nil
		}

		select {
		case <-w.batchEnded:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

func (w *Window) remainingRest() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Until(w.restEnds)
}

func (w *Window) takeRoom(bytes int) (inFlight int, hasRoom bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.inFlight > 0 && w.inFlight+bytes > w.size {
		return 0, false
	}
	w.inFlight += bytes
	return w.inFlight, true
}

// adjust learns from a commit that took some time. inFlightAtStart counts its own bytes and those ahead of it. The
// caller holds w.mu.
func (w *Window) adjust(inFlightAtStart int, took time.Duration) {
	// The base time may also rise, for example if the next table's owner is far away. Otherwise the window would stay
	// at its smallest size there, although the links are idle.
	carriedAlmostNothing := w.size == smallestWindow && inFlightAtStart <= 2*smallestWindow
	if carriedAlmostNothing || took < w.baseTime {
		w.baseTime = took
	}

	// The delay grows in proportion to the bytes. For example, if 1 MB has added 600 ms, then 500 KB add 300 ms.
	delay := max(took-w.baseTime, time.Millisecond)
	affordableShare := float64(allowedDelay) / float64(delay)

	if delay <= allowedDelay {
		// A quick commit proves nothing about far more bytes, so it allows at most twice as many.
		proven := float64(inFlightAtStart) * min(affordableShare, 2)
		w.size = min(max(w.size, int(proven)), largestWindow)
		return
	}

	// A large row cannot be split, so a smaller window may not help. An application's write needs several messages, and
	// each would wait behind another such row. So the links stay free for as long as this batch has overdrawn them.
	w.restEnds = time.Now().Add(min(delay-allowedDelay, longestRest))

	// The batches that began later have shared the links with this one.
	affordable := float64(max(inFlightAtStart, w.inFlight)) * affordableShare
	w.size = max(min(w.size, int(affordable)), smallestWindow)
}
