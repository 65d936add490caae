package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"sync"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
)

// Operators with journals of their own cannot see each other's rolls there. This file holds the lock that lives in the
// cluster itself. A roll stops only if it sees the claim of another operator. It goes on if the cluster grants no lock,
// because a cluster without a quorum or without space must still be repaired.

const (
	lockRenewalInterval = 2 * time.Second
	// lockCallLimit leaves time for several attempts within the life of a lock.
	lockCallLimit = 4 * time.Second
	// lockPatience is a little above the life of a lock, so that the lock of a killed roll is waited out.
	lockPatience = system.RollLockLife + 5*time.Second
)

// LockedError says that another operator rolls the cluster.
type LockedError struct {
	Operator string // It is empty if the system does not tell.
}

// Error implements error.
func (e *LockedError) Error() string {
	return cmp.Or(e.Operator, "another operator") + " is rolling this cluster from another journal, and only one roll goes on at a time"
}

// LockedHint is the way on from a *LockedError.
const LockedHint = "wait until that roll has ended or paused; the lock of a roll that was killed ends 15 s after its last command"

// clusterLock is this process's handle on the lock. Its methods are not safe for concurrent use.
type clusterLock struct {
	lock   system.RollLock
	holder system.Claim
	// firstSeen has the time at which each renewal of another operator was first seen.
	firstSeen map[system.Claim]time.Time
	// heldUntil is the time up to which other operators are sure to respect this one's claim.
	heldUntil time.Time
}

// openLock returns nil for a recipe without a profile, of whose system tidal knows nothing.
func (c *Cluster) openLock(operator string) *clusterLock {
	if c.Config.profile == nil {
		return nil
	}

	holder := system.NewHolder(operator)
	return &clusterLock{lock: c.builtIn().RollLock(holder), holder: holder, firstSeen: map[system.Claim]time.Time{}}
}

// wallClock also advances while this machine sleeps, as the life of a lock does.
func wallClock() time.Time { return time.Now().Round(0) }

// findOther returns the claim of another operator, or nil. A session can outlive its operator, so a claim that has not
// been renewed for a whole life does not count.
func (l *clusterLock) findOther(ctx context.Context) (*system.Claim, error) {
	ctx, cancel := context.WithTimeout(ctx, lockCallLimit)
	defer cancel()

	claims, err := l.lock.Others(ctx)
	for _, claim := range claims {
		if _, wasSeen := l.firstSeen[claim]; !wasSeen {
			l.firstSeen[claim] = time.Now()
		}
		if claim.Renewal == "" || time.Since(l.firstSeen[claim]) < system.RollLockLife {
			return &claim, nil
		}
	}
	return nil, err
}

// checkIsFree returns a *LockedError if another operator has a claim.
func (l *clusterLock) checkIsFree(ctx context.Context) error {
	other, err := l.findOther(ctx)
	if other != nil {
		return &LockedError{Operator: other.Operator}
	}
	return err
}

// claim takes or renews the lock. It returns a *LockedError if another operator has it.
func (l *clusterLock) claim(ctx context.Context) error {
	began := wallClock()
	isRenewal := began.Before(l.heldUntil)

	// An operator that does not hold the lock looks for other claims before it makes one, so as not to disturb the holder.
	if !isRenewal {
		if err := l.checkIsFree(ctx); isLocked(err) {
			l.release(ctx)
			return err
		}
	}

	claiming, cancel := context.WithTimeout(ctx, lockCallLimit)
	defer cancel()
	err := l.lock.Claim(claiming)
	if errors.Is(err, system.ErrLockTaken) {
		err = &LockedError{}
	}

	// Two operators may both have found the lock free. Each looks again after its claim, so at least the later one sees
	// the other.
	if err == nil && !isRenewal {
		err = l.checkIsFree(ctx)
	}

	if isLocked(err) {
		l.release(ctx)
	}

	// The lock's life is counted from before the call, because the cluster may have begun to count at any time during
	// it.
	if err == nil {
		l.heldUntil = began.Add(system.RollLockLife)
	}
	return err
}

func (l *clusterLock) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockCallLimit)
	defer cancel()

	l.lock.Release(ctx)
	l.heldUntil = time.Time{}
}

func isLocked(err error) bool {
	_, is := errors.AsType[*LockedError](err)
	return is
}

// CheckNoOtherRoll returns a *LockedError if an operator with another journal rolls the cluster. It calls tell before it
// waits to see whether a claim is only that of a killed roll.
func (c *Cluster) CheckNoOtherRoll(ctx context.Context, tell func(string)) error {
	lock := c.openLock("")
	if lock == nil {
		return nil
	}

	// The error is ignored, because the plan reports a cluster that does not answer.
	first, _ := lock.findOther(ctx)
	if first == nil {
		return nil
	}
	tell("another roll has locked the cluster; waiting to see whether it still runs")

	// The claim of a killed roll disappears within lockPatience. A renewal proves at once that its operator is alive.
	for giveUpAt := time.Now().Add(lockPatience); sleep.For(ctx, time.Second); {
		other, _ := lock.findOther(ctx)
		if other == nil {
			return nil
		}

		isRenewed := other.ID == first.ID && other.Renewal != first.Renewal
		if isRenewed || time.Now().After(giveUpAt) {
			return &LockedError{Operator: other.Operator}
		}
	}
	return ctx.Err()
}

// CheckLock returns a check that blocks if a roll has the lock now. Unlike CheckNoOtherRoll, it does not wait.
func (c *Cluster) CheckLock(ctx context.Context) []checks.Check {
	lock := c.openLock("")
	if lock == nil {
		return nil
	}

	// The error is ignored, because other checks report a cluster that does not answer.
	other, _ := lock.findOther(ctx)
	if other == nil {
		return nil
	}
	detail := cmp.Or(other.Operator, "another operator") + " is rolling this cluster"
	return []checks.Check{{Name: checks.Safe, Level: checks.Block, Detail: detail, Hint: LockedHint}}
}

// lockState is the result of the latest claim. It is safe for concurrent use.
type lockState struct {
	mu      sync.Mutex
	locked  error // It is a *LockedError, or nil.
	triedAt time.Time
}

// note records the result of a claim. Once another operator was seen, only a successful claim clears that, because the
// cluster may be silent just because that operator has stopped a node.
func (s *lockState) note(result error, triedAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.triedAt = triedAt
	if result == nil || isLocked(result) {
		s.locked = result
	}
}

// obstacle returns the reason why no node may stop now, or nil.
func (s *lockState) obstacle() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.locked == nil && wallClock().Sub(s.triedAt) > system.RollLockLife {
		return errors.New("the lock of the cluster has not been renewed, as after a suspension of this process")
	}
	return s.locked
}

// HoldLock keeps the cluster's lock for a runner until release is called, and lets no node stop while another operator
// has it. The runner's Safe must be set.
func (c *Cluster) HoldLock(ctx context.Context, r *roll.Runner, tell func(string)) (release func()) {
	lock := c.openLock(r.By)
	if lock == nil {
		return func() {}
	}
	c.lockHolder.Store(&lock.holder)

	var state lockState
	claim := func(ctx context.Context) error {
		err := lock.claim(ctx)
		state.note(err, wallClock())
		return err
	}

	// The first claim is made before the runner starts, so that the checks before its first stop have a result.
	if err := claim(ctx); err != nil && !isLocked(err) {
		tell(fmt.Sprintf("not checked: whether another operator rolls cluster %s, which grants no lock now: %v", c.Config.Name, c.profileError(err)))
	}

	isSafe := r.Safe
	r.Safe = func(ctx context.Context, nodes []clusterview.Node) checks.Check {
		if err := state.obstacle(); err != nil {
			return checks.Check{Name: checks.Safe, Level: checks.Block, Detail: err.Error(), Hint: LockedHint}
		}
		return isSafe(ctx, nodes)
	}

	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		// The interval is random, so that two operators who have both given way do not claim at the same moment again.
		for sleep.For(renewing, lockRenewalInterval/2+rand.N(lockRenewalInterval)) { //nolint:gosec // The delay protects nothing.
			_ = claim(renewing) // The state has the result.
		}
	})

	return func() {
		// The renewals end before the release, because a late one would take the lock again.
		stop()
		renewer.Wait()
		lock.release(ctx)
	}
}

// HeldLock describes the lock that a running roll holds, so that another process can keep it up. It does not depend on the
// operator's file, which may change during the roll.
type HeldLock struct {
	Profile string        `json:"profile"`
	Holder  system.Claim  `json:"holder"`
	Nodes   []system.Node `json:"nodes"`
	Timeout time.Duration `json:"timeout"`
	CA      string        `json:"ca"`
	Cert    string        `json:"cert"`
	Key     string        `json:"key"`
}

// HeldLock returns the lock of the roll that has called HoldLock, or nil if the cluster has none.
func (c *Cluster) HeldLock() *HeldLock {
	holder := c.lockHolder.Load()
	if holder == nil {
		return nil
	}

	recipe := c.profileRecipe()
	return &HeldLock{
		Profile: c.Config.profileName,
		Holder:  *holder,
		Nodes:   recipe.Nodes,
		Timeout: recipe.Timeout,
		CA:      recipe.CA,
		Cert:    recipe.Cert,
		Key:     recipe.Key,
	}
}

// KeepUp renews the lock until ctx ends. client has the lock's TLS files. The result closes the connections that it has
// opened, and leaves the lock to its roll.
func (h *HeldLock) KeepUp(ctx context.Context, client *http.Client) (leave func()) {
	recipe := system.Recipe{Nodes: h.Nodes, HTTP: client, CA: h.CA, Cert: h.Cert, Key: h.Key, Getenv: os.Getenv, Timeout: h.Timeout}
	return keepUp(ctx, profilesByName()[h.Profile].Open(recipe).RollLock(h.Holder))
}

func keepUp(ctx context.Context, lock system.RollLock) (leave func()) {
	for ctx.Err() == nil {
		renewing, cancel := context.WithTimeout(ctx, lockCallLimit)
		_ = lock.KeepUp(renewing) // A cluster may be unable to grant the lock while a node restarts.
		cancel()

		sleep.For(ctx, lockRenewalInterval)
	}

	return func() { (&clusterLock{lock: lock}).release(ctx) }
}

// LockLife is the time for which other operators respect a lock after its last renewal.
const LockLife = system.RollLockLife
