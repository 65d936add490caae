package canary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/sleep"
)

// Limits of a canary.
const (
	// canaryConcurrency limits the attempts that run at once. It is above 1 so that an attempt that
	// hangs does not hide the failures of later ones.
	canaryConcurrency = 4
	// routeConcurrency is that limit on the applications' route. Real requests keep arriving while others wait there.
	routeConcurrency = 64
	// canaryTexts limits the different failure texts that a report lists for one phase.
	canaryTexts = 10
	// TextBytes limits the length of each failure text.
	TextBytes   = 200
	canaryOther = "other"

	// canaryHangsAfter is the least time from which an attempt that has not ended shows that clients fail now.
	canaryHangsAfter = 2 * time.Second
)

// ErrAttemptHangs cancels the attempts that do not end with their run.
var ErrAttemptHangs = errors.New("it still had no answer when the run ended")

// Canary sends requests like a client and records the results, for clusters that count no
// requests themselves.
type Canary struct {
	// Attempt makes attempt n, counting from 1. It returns "" or a short description of the failure.
	Attempt func(ctx context.Context, n uint64) string
	Every   time.Duration // the interval between two attempts
	// Around is the time for which the canary runs before the first node is rolled, and after the
	// last.
	Around time.Duration
	// LostWrites counts the acknowledged writes of the attempts that the cluster no longer has. It is
	// nil if the canary cannot tell.
	LostWrites func(ctx context.Context) (uint64, error)
	// Save and Begin let that search survive a pause. Save returns JSON of at most 2 KiB, which the journal stores.
	// Begin is called before the first attempt, with the last result of Save in an earlier run, or nil. LostWrites then
	// covers the earlier runs too. Begin also gets the nodes that the roll leaves out and that did not serve in its
	// plan. Both are nil if the canary has no such memory.
	Save  func() []byte
	Begin func(saved []byte, away []string) error
	// Route is a second canary, which takes the applications' route through their poolers and load balancers. It may be
	// nil. No node stops while it fails, and Options.MaxRefusals limits its failures too.
	Route *Canary
	// Address is the beginning of that route. Only the canary in Route has one.
	Address string

	mu struct {
		sync.Mutex
		phase int
		began time.Time // the start of the current phase
		// lastSuccess is the time of the last successful attempt in any phase, or zero if there was
		// none.
		lastSuccess time.Time
		phases      [3]Phase
		// newestBegan is the beginning of the newest attempt that has ended, and newestFailure its
		// result. An older attempt that ends later says nothing about the present.
		newestBegan   time.Time
		newestFailure string
		// running has the beginning of each attempt that has not ended, by its number.
		running map[uint64]time.Time
		// failuresBeginWithSuccess is set while a repair works on a cluster that has not served yet. The first success
		// then ends the phase BeforeRoll.
		failuresBeginWithSuccess bool
		// hasEnded is set once no further attempt is made, so that later time counts as no gap.
		hasEnded bool
		// lostWrites and uncheckedWrites hold the result of LostWrites.
		lostWrites      uint64
		uncheckedWrites string
	}
}

// Report is a canary's results.
type Report struct {
	// Address is set for the canary on the applications' route.
	Address string `json:"address,omitempty"`
	EveryMS int64  `json:"every_ms"`
	Before  Phase  `json:"before"`
	During  Phase  `json:"during"`
	After   Phase  `json:"after"`
	// LostWrites is the number of writes that were acknowledged to the canary, and were missing when a
	// run of the roll ended. Only the canary of a built-in profile looks for them.
	LostWrites uint64 `json:"lost_writes,omitempty"`
	// Unknown describes the parts of the roll that are missing from the figures.
	Unknown string `json:"unknown,omitempty"`
}

// SinceFirstStep returns the results of During and After together.
func (r *Report) SinceFirstStep() Phase {
	var total Phase
	total.Add(&r.During)
	total.Add(&r.After)
	return total
}

// Phase is a canary's results in one phase of a roll.
type Phase struct {
	Attempts  uint64    `json:"attempts"`
	Failed    uint64    `json:"failed"`
	GapMS     int64     `json:"longest_gap_ms"` // the longest time between two successes
	SlowestMS int64     `json:"slowest_ms"`     // the duration of the slowest success
	Failures  []Failure `json:"failures,omitempty"`
}

// Failure counts the attempts that failed with one text.
type Failure struct {
	How   string `json:"how"` // the exit code and the last line of output
	Count uint64 `json:"count"`
}

// A canary keeps separate results for the time before, during and after the work on the nodes.
const (
	BeforeRoll = iota
	DuringRoll
	AfterRoll
)

// WithRoute returns the canary and its Route, if it has one.
func (c *Canary) WithRoute() []*Canary {
	if c.Route == nil {
		return []*Canary{c}
	}
	return []*Canary{c, c.Route}
}

// DescribeFailure returns a sentence about the present failure, or "" if there is none.
func (c *Canary) DescribeFailure() string {
	switch failure := c.PresentFailure(); {
	case failure == "":
		return ""
	case c.Address != "":
		return "the applications' route through " + c.Address + " is failing: " + failure
	default:
		return "the canary is failing: " + failure
	}
}

// Run begins attempts until stop is closed, and waits for those in flight. The end of ctx cancels them.
func (c *Canary) Run(ctx context.Context, stop <-chan struct{}) {
	tick := time.NewTicker(c.Every)
	defer tick.Stop()
	defer c.end()

	var attempts sync.WaitGroup
	defer attempts.Wait()

	// Attempts overlap, so that a slow one does not delay the next. The channel limits how many are in flight.
	concurrency := canaryConcurrency
	if c.Address != "" {
		concurrency = routeConcurrency
	}
	free := make(chan struct{}, concurrency)

	for n := uint64(1); ; n++ {
		select {
		case free <- struct{}{}:
		case <-stop:
			return
		}

		c.noteRunning(n)
		attempts.Go(func() {
			defer func() { <-free }()
			how := c.Attempt(ctx, n)
			if errors.Is(context.Cause(ctx), ErrAttemptHangs) {
				c.record(n, ErrAttemptHangs.Error())
			} else if ctx.Err() == nil { // An attempt of a run that was interrupted is not counted.
				c.record(n, how)
			}
		})

		select {
		case <-tick.C:
		case <-stop:
			return
		}
	}
}

func (c *Canary) noteRunning(n uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.running == nil {
		c.mu.running = map[uint64]time.Time{}
	}
	c.mu.running[n] = time.Now()
}

func (c *Canary) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateGapLocked(time.Now())
	c.mu.hasEnded = true
}

// Enter begins a phase. An attempt counts for the phase in which it ends.
func (c *Canary) Enter(phase int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateGapLocked(time.Now())
	c.mu.hasEnded = false
	c.mu.phase = phase
	c.mu.began = time.Now()
}

// EnterWithFirstSuccess is Enter(DuringRoll) for a cluster that fails already, whose failures no roll has caused.
func (c *Canary) EnterWithFirstSuccess() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.failuresBeginWithSuccess = true
}

// HasSucceeded reports whether any attempt has succeeded.
func (c *Canary) HasSucceeded() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.mu.lastSuccess.IsZero()
}

// updateGapLocked updates the current phase's longest gap between successes.
func (c *Canary) updateGapLocked(now time.Time) {
	since := c.mu.lastSuccess
	if since.IsZero() {
		since = c.mu.began
	}
	if since.IsZero() || c.mu.hasEnded {
		return
	}
	p := &c.mu.phases[c.mu.phase]
	p.GapMS = max(p.GapMS, now.Sub(since).Milliseconds())
}

// record counts a finished attempt.
func (c *Canary) record(n uint64, how string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	began := c.mu.running[n]
	delete(c.mu.running, n)

	p := &c.mu.phases[c.mu.phase]
	p.Attempts++
	if !began.Before(c.mu.newestBegan) {
		c.mu.newestBegan = began
		c.mu.newestFailure = clip.Fit(how, TextBytes)
	}
	if how == "" {
		c.updateGapLocked(now)
		c.mu.lastSuccess = now
		p.SlowestMS = max(p.SlowestMS, now.Sub(began).Milliseconds())
		if c.mu.failuresBeginWithSuccess && c.mu.phase == BeforeRoll {
			c.mu.phase = DuringRoll
		}
		return
	}
	p.Failed++
	p.countFailures(clip.Fit(how, TextBytes), 1)
}

// Failed returns the number of attempts that failed during or after the work on the nodes. Failures
// in the phase before that work do not count.
func (c *Canary) Failed() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.phases[DuringRoll].Failed + c.mu.phases[AfterRoll].Failed
}

// PresentFailure returns the failure of the newest attempt that has ended, or "" if it has succeeded. An attempt that
// began later and hangs is a failure too, although it may succeed in the end.
func (c *Canary) PresentFailure() string {
	c.mu.Lock()
	defer c.mu.Unlock()

	// A canary that runs a slow command must not always seem to hang.
	usualTime := time.Duration(c.mu.phases[BeforeRoll].SlowestMS) * time.Millisecond
	hangsAfter := max(canaryHangsAfter, 2*usualTime)

	for _, began := range c.mu.running {
		if c.mu.newestFailure == "" && began.After(c.mu.newestBegan) && time.Since(began) > hangsAfter {
			return fmt.Sprintf("an attempt has had no answer for over %s", hangsAfter.Round(time.Second))
		}
	}
	return c.mu.newestFailure
}

// WorksSince reports whether the newest attempt that has ended began after a moment, and has succeeded.
func (c *Canary) WorksSince(moment time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.newestFailure == "" && c.mu.newestBegan.After(moment)
}

// TimeForOneAttempt is the time within which the next attempt usually begins and ends.
func (c *Canary) TimeForOneAttempt() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Every + time.Duration(c.mu.phases[BeforeRoll].SlowestMS)*time.Millisecond
}

// Report returns the results so far.
func (c *Canary) Report() *Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateGapLocked(time.Now())
	var out [3]Phase
	for i, p := range c.mu.phases {
		p.Failures = mostFrequentFirst(p.Failures)
		out[i] = p
	}
	return &Report{
		Address: c.Address,
		EveryMS: c.Every.Milliseconds(),
		Before:  out[BeforeRoll],
		During:  out[DuringRoll],
		After:   out[AfterRoll],

		LostWrites: c.mu.lostWrites,
		Unknown:    c.mu.uncheckedWrites,
	}
}

// CountLostWrites calls LostWrites until it succeeds or patience is over, and keeps the result for the report. It
// leaves out the losses that the report of an earlier run has counted already.
func (c *Canary) CountLostWrites(ctx context.Context, patience time.Duration, countedEarlier uint64) (uint64, error) {
	began := time.Now()
	lost, err := c.LostWrites(ctx)
	for err != nil && time.Since(began) < patience && sleep.For(ctx, lostWritesInterval) {
		lost, err = c.LostWrites(ctx)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.mu.uncheckedWrites = SearchFailedNote + clip.Fit(err.Error(), TextBytes)
		return 0, err
	}
	c.mu.lostWrites = lost - min(lost, countedEarlier)
	return c.mu.lostWrites, nil
}

// SearchFailedNote begins the report's sentence about writes that no search has covered.
const SearchFailedNote = "whether the cluster has kept the canary's writes of one run, because the search failed: "

// Add adds an earlier run's results for the same phase.
func (p *Phase) Add(was *Phase) {
	p.Attempts += was.Attempts
	p.Failed += was.Failed
	p.GapMS = max(p.GapMS, was.GapMS)
	p.SlowestMS = max(p.SlowestMS, was.SlowestMS)
	for _, f := range was.Failures {
		p.countFailures(f.How, f.Count)
	}
	p.Failures = mostFrequentFirst(p.Failures)
}

// countFailures adds to the count of failures with this text. Once the phase has canaryTexts
// different texts, failures with a new text are counted as "other".
func (p *Phase) countFailures(how string, count uint64) {
	find := func() int { return slices.IndexFunc(p.Failures, func(f Failure) bool { return f.How == how }) }
	i := find()
	if i < 0 && len(p.Failures) >= canaryTexts {
		how = canaryOther
		i = find()
	}
	if i < 0 {
		i = len(p.Failures)
		p.Failures = append(p.Failures, Failure{How: how})
	}
	p.Failures[i].Count += count
}

func mostFrequentFirst(all []Failure) []Failure {
	return slices.SortedFunc(slices.Values(all), func(a, b Failure) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.How, b.How))
	})
}

// lostWritesInterval is the pause after a search for lost writes has failed.
const lostWritesInterval = time.Second
