package roll

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/clusterview"
)

// waitOptions holds the options of await. Its first two fields are used in messages, and say what
// the runner is waiting for and which node that concerns.
type waitOptions struct {
	what string
	node string
	// interruptible is set if a request to pause or abort may end the wait.
	interruptible bool
	// judgesStop is set if the wait decides whether nodes may stop. Only such a wait needs views
	// that include the state of the links between the nodes.
	judgesStop bool
	// catchUps is set if the wait depends on replicas being level. A replica that catches up is then progress.
	catchUps *catchUpWatcher

	// interval is the time between two polls. It is at least pollInterval, and Runner.Look
	// overrides it.
	interval time.Duration
}

// viewFunc takes a view of the cluster.
type viewFunc func(ctx context.Context) (*clusterview.View, error)

// await polls the cluster until f reports done. f also returns a status text. The wait fails
// if neither that text nor w.catchUps shows progress for the plan's stall time.
func (r *Runner) await(ctx context.Context, w waitOptions, f func(v *clusterview.View) (done bool, status string, err error)) error {
	view := r.System.View
	if !w.judgesStop {
		view = func(ctx context.Context) (*clusterview.View, error) { return viewWithoutLinks(ctx, r.System) }
	}

	stall := r.Plan.Options.Stall
	interval := r.Look
	if interval == 0 {
		interval = max(w.interval, pollInterval)
	}
	p := stallDetector{
		lastProgress: time.Now(),
		catchUps:     w.catchUps,
		minima:       map[string][]float64{},
		publishAt:    time.Now().Add(publishAfter),
	}
	reported := time.Now()

	for {
		// A request to pause ends only an interruptible wait. The others go on, so that a stopped node is finished
		// first.
		stopErr := r.checkStop(ctx)
		isPostponed := errors.Is(stopErr, errStopRequested) && !w.interruptible
		if stopErr != nil && !isPostponed {
			return stopErr
		}

		began := time.Now()
		done, err := r.poll(ctx, view, &p, f)
		if done || err != nil {
			return err
		}

		if time.Since(reported) > statusInterval {
			reported = time.Now()
			r.emit(Event{Event: "wait", Node: w.node, Note: "waiting for " + w.what + ": " + p.status})
		}
		if time.Since(p.lastProgress) > stall {
			return &TroubleError{Node: w.node, Why: fmt.Sprintf("waited for %s, and nothing moved for %s: %s", w.what, stall, p.status)}
		}
		r.writer.publish(ctx, w, &p)

		// Sleep at least as long as the poll took, so that a slow cluster is polled less often.
		pause := max(interval, time.Since(began))
		sleepStart := time.Now()
		if !sleep.For(ctx, pause) {
			return context.Cause(ctx)
		}

		// A sleep that took far too long means that this process was suspended. Do not count that
		// time as a stall.
		if overslept := time.Since(sleepStart) - pause; overslept > time.Second {
			p.lastProgress = p.lastProgress.Add(overslept)
		}
	}
}

// stallDetector decides from the status texts of a wait whether the wait makes progress. A text is
// progress if its words are new, or if one of its numbers is lower than ever before.
//
// For example, after "n2 lags by 15", the text "n2 lags by 9" is progress, and "n2 lags by 20" is
// not. Rising numbers, such as times and counters, therefore cannot keep a wait going for ever.
type stallDetector struct {
	status       string // the last status text
	lastProgress time.Time
	// minima maps each template from splitNumbers to the lowest value seen for each of its numbers.
	minima   map[string][]float64
	catchUps *catchUpWatcher // It is nil if the wait does not depend on replicas.

	// publishAt is the time at which the status is next written to the roll's journal. If it is
	// zero, the status is not written again.
	publishAt time.Time
}

func (p *stallDetector) update(status string) {
	if status == "" {
		return
	}
	p.status = status
	text, numbers := splitNumbers(status)
	least, seen := p.minima[text]
	if !seen {
		p.minima[text] = numbers
		p.lastProgress = time.Now()
		return
	}
	for i, n := range numbers {
		if n < least[i] {
			least[i] = n
			p.lastProgress = time.Now()
		}
	}
}

// splitNumbers returns a template and the numbers of a text: "n2 lags by 15" gives "n2 lags by 0"
// and [15]. A duration such as 1m5s is one number.
func splitNumbers(text string) (string, []float64) {
	var numbers []float64
	durationOrNumberedWord := regexp.MustCompile(`(\d+h)?(\d+m)?\d+(\.\d+)?s\b|[\pL_-]?[\pL\d_-]*\d+(\.\d+)?`)
	rest := durationOrNumberedWord.ReplaceAllStringFunc(text, func(word string) string {
		n, err := strconv.ParseFloat(word, 64)
		if d, invalid := time.ParseDuration(word); invalid == nil {
			n = d.Seconds()
			err = nil
		}
		if err != nil {
			return word
		}
		numbers = append(numbers, n)
		return "0"
	})
	return rest, numbers
}

// unobservedError is a failure to observe the cluster. It never counts as progress, even if its
// text changes.
type unobservedError struct{ why string }

// Error implements error.
func (e *unobservedError) Error() string { return e.why }

// poll takes a fresh view, calls f with it, and passes f's status text to p. It reports whether the
// wait is over. A failure to observe the cluster is not returned as an error, so the wait goes on.
func (r *Runner) poll(ctx context.Context, view viewFunc, p *stallDetector, f func(v *clusterview.View) (done bool, status string, err error)) (bool, error) {
	call, cancel := context.WithTimeout(ctx, r.Plan.Options.Stall)
	defer cancel()
	v, err := view(call)
	switch {
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case err != nil:
		p.status = "incomplete view: " + err.Error()
		return false, nil
	}

	// If the roll pauses for refused requests, explainPause names these tables as the probable cause.
	r.mu.Lock()
	r.mu.closedTables = v.ClosedTables()
	r.mu.Unlock()

	if p.catchUps != nil && p.catchUps.observe(v) {
		p.lastProgress = time.Now()
	}

	done, status, err := f(v)
	if failed, ok := errors.AsType[*unobservedError](err); ok {
		p.status = failed.why
		return false, nil
	}
	p.update(status)
	if err == nil && !done && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return done, err
}

// viewWithoutLinks returns a view that need not decide whether a node may stop.
func viewWithoutLinks(ctx context.Context, cluster System) (*clusterview.View, error) {
	if view := cluster.Capabilities().ViewWithoutLinks; view != nil {
		return view(ctx)
	}
	return cluster.View(ctx)
}

// catchUpWatcher decides whether lagging replicas advance. A wait's status text cannot tell that: the lag of a busy
// table grows while a snapshot is on its way, and the texts of the nodes have only rising numbers.
//
// Only a replica's best figures so far count, so a snapshot that always starts again cannot keep a wait going for ever.
type catchUpWatcher struct {
	// onlyNode is the node whose replicas count, or anyNode.
	onlyNode string
	best     map[replicaName]clusterview.LaggingReplica
}

// anyNode makes a catchUpWatcher count the replicas of all nodes.
const anyNode = ""

type replicaName struct{ table, node string }

func newCatchUpWatcher(onlyNode string) *catchUpWatcher {
	return &catchUpWatcher{onlyNode: onlyNode, best: map[replicaName]clusterview.LaggingReplica{}}
}

// observe reports whether a replica has come further than in all earlier views.
func (w *catchUpWatcher) observe(v *clusterview.View) (hasAdvanced bool) {
	for i := range v.Tables {
		table := &v.Tables[i]
		for _, replica := range table.Lagging {
			counts := w.onlyNode == anyNode || replica.Node == w.onlyNode
			if counts && w.observeReplica(table.Name, replica) {
				hasAdvanced = true
			}
		}
	}
	return hasAdvanced
}

func (w *catchUpWatcher) observeReplica(table string, now clusterview.LaggingReplica) (hasAdvanced bool) {
	name := replicaName{table: table, node: now.Node}
	best, wasSeen := w.best[name]

	switch {
	case !wasSeen:
		w.best[name] = now
		return false
	case now.SnapshotBytes > best.SnapshotBytes:
		// The writes that arrive during a snapshot follow it, so the lag from before the snapshot is no measure any more.
		best = now
	case now.MissingEntries < best.MissingEntries:
		best.MissingEntries = now.MissingEntries
	default:
		return false
	}

	w.best[name] = best
	return true
}
