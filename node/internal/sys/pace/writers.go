package pace

const (
	// With manyWriters or more, a round is worth waiting for until it has fullPercent of them.
	manyWriters = 24
	fullPercent = 60
	// writersDecay sets how fast the estimate falls: each round lowers it by 1/32.
	writersDecay = 32
)

// Writers estimates how many clients send their next write as soon as the last one is answered. A round of replication
// costs several messages and a sync on each replica, so it pays to wait a moment until most of them can share it. A few
// writers never wait. The zero value expects none. It is not safe for concurrent use.
type Writers struct {
	peak int // of the unanswered writes, recently
}

// Count takes the number of the writes that are unanswered now. isOverdue means that a wait for more has run out: if it
// has brought few writes, the other writers have gone.
func (w *Writers) Count(unanswered int, isOverdue bool) {
	if unanswered > w.peak || (isOverdue && unanswered < manyWriters/2) {
		w.peak = unanswered
	}
}

// ExpectsMore reports whether many writers have just been answered, and too few of them have sent their next write.
func (w *Writers) ExpectsMore(waiting int) bool {
	return w.peak >= manyWriters && waiting < w.peak*fullPercent/100
}

// BeginRound lowers the estimate a little, so that it follows a falling number of writers.
func (w *Writers) BeginRound() { w.peak = w.peak * (writersDecay - 1) / writersDecay }
