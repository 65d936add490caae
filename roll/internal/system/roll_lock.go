package system

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// A journal excludes only the rolls that share it. So a roll also holds a lock in the cluster itself, which every operator
// sees. Each profile builds it from what the canary may do anyway, so that it needs no further right.

// RollLockLife is the time after which a lock is free if its holder has not renewed it.
const RollLockLife = 15 * time.Second

// ErrLockTaken is the result of a claim that another operator has won.
var ErrLockTaken = errors.New("another operator has the lock")

// RollLock is one operator's handle on the lock of a cluster. Its methods are not safe for concurrent use.
type RollLock interface {
	// Others returns the claims of other operators. It changes nothing.
	Others(ctx context.Context) ([]Claim, error)
	// Claim makes or renews this operator's claim. It may succeed beside another one, so the first is followed by Others.
	Claim(ctx context.Context) error
	// KeepUp renews the claim that another process has made for the same holder. Release leaves that claim to it.
	KeepUp(ctx context.Context) error
	// Release ends the claim. After a failure, that ends by itself.
	Release(ctx context.Context)
}

// Claim is another operator's claim of a lock. Its fields are empty if the system cannot store them, and the system then
// ends the claim by itself.
type Claim struct {
	Operator string
	// ID tells apart two operators of one name.
	ID string
	// Renewal changes as long as the operator is alive.
	Renewal string
}

// NewHolder returns the part of an operator's claims that stays the same during a roll.
func NewHolder(operator string) Claim { return Claim{Operator: operator, ID: shortRandomText()} }

// shortRandomText leaves room for the operator's name, because PostgreSQL keeps only 63 bytes of a claim.
func shortRandomText() string {
	const length = 6
	return rand.Text()[:length]
}

// Text returns the claim as a single word without quotes, which ParseClaim reads. The operator comes last, because a
// system may cut the word off.
func (c Claim) Text() string {
	operator := regexp.MustCompile(`[^\w.@\[\]-]`).ReplaceAllString(c.Operator, "_")
	return fmt.Sprintf("%s/%s/%s", c.ID, c.Renewal, operator)
}

// ParseClaim is the inverse of Claim.Text.
func ParseClaim(text string) (_ Claim, isClaim bool) {
	parts := strings.SplitN(text, "/", 3)
	if len(parts) < 3 {
		return Claim{}, false
	}
	return Claim{ID: parts[0], Renewal: parts[1], Operator: parts[2]}, true
}

// ExpiringEntry is something in a cluster that only one client can create, and that vanishes after RollLockLife.
type ExpiringEntry interface {
	Exists(ctx context.Context) (bool, error)
	// Create returns ErrLockTaken if the entry exists.
	Create(ctx context.Context) error
	Renew(ctx context.Context) (exists bool, _ error)
	Remove(ctx context.Context) error
}

// EntryLock is a RollLock that consists of an entry without an owner's name.
type EntryLock struct {
	Entry ExpiringEntry

	// ownedUntil is the time before which the entry cannot have expired. After it, the entry may be another operator's.
	ownedUntil time.Time
}

// ownsEntry reads the wall clock, which also runs while this machine sleeps.
func (l *EntryLock) ownsEntry() bool { return time.Now().Round(0).Before(l.ownedUntil) }

// Others implements RollLock.
func (l *EntryLock) Others(ctx context.Context) ([]Claim, error) {
	if l.ownsEntry() {
		return nil, nil
	}

	exists, err := l.Entry.Exists(ctx)
	if !exists {
		return nil, err
	}
	return []Claim{{}}, nil
}

// Claim implements RollLock.
func (l *EntryLock) Claim(ctx context.Context) error {
	until := time.Now().Round(0).Add(RollLockLife)

	isRenewed := false
	if l.ownsEntry() {
		var err error
		if isRenewed, err = l.Entry.Renew(ctx); err != nil {
			return err
		}
	}

	if !isRenewed {
		l.ownedUntil = time.Time{}
		if err := l.Entry.Create(ctx); err != nil {
			return err
		}
	}
	l.ownedUntil = until
	return nil
}

// KeepUp implements RollLock. If the entry is another operator's by now, renewing it only keeps further rolls out.
func (l *EntryLock) KeepUp(ctx context.Context) error {
	exists, err := l.Entry.Renew(ctx)
	if exists || err != nil {
		return err
	}
	return l.Entry.Create(ctx)
}

// Release implements RollLock.
func (l *EntryLock) Release(ctx context.Context) {
	if l.ownsEntry() {
		_ = l.Entry.Remove(ctx) // Otherwise the entry expires.
	}
	l.ownedUntil = time.Time{}
}

// LockSession is a connection to one node, which shows a text to the other clients of that node for as long as it is open.
type LockSession interface {
	Show(ctx context.Context, text string) error
	Close(ctx context.Context)
}

// SessionLock is a RollLock that consists of a connection to each node. It writes nothing, so it also works without a
// quorum and without space. One node that both operators reach is enough.
type SessionLock struct {
	Holder  Claim
	Nodes   []Node
	Connect func(ctx context.Context, node Node) (LockSession, error)
	// Shown returns the texts that the sessions of all operators show at a node.
	Shown func(ctx context.Context, node Node) ([]string, error)

	sessions []LockSession // It has the order of Nodes, and nil for a node without a session.
}

// Others implements RollLock.
func (l *SessionLock) Others(ctx context.Context) ([]Claim, error) {
	texts := make([][]string, len(l.Nodes))
	err := l.onEachNode(func(i int) (err error) {
		texts[i], err = l.Shown(ctx, l.Nodes[i])
		return err
	})

	var others []Claim
	for _, text := range slices.Concat(texts...) {
		if claim, isClaim := ParseClaim(text); isClaim && claim.ID != l.Holder.ID {
			others = append(others, claim)
		}
	}
	return others, err
}

// Claim implements RollLock. It also replaces the sessions that a restart has ended.
func (l *SessionLock) Claim(ctx context.Context) error {
	if l.sessions == nil {
		l.sessions = make([]LockSession, len(l.Nodes))
	}

	// A counter would not do, because several processes renew the claims of one holder.
	claim := l.Holder
	claim.Renewal = shortRandomText()
	text := claim.Text()

	return l.onEachNode(func(i int) error {
		if l.sessions[i] == nil {
			session, err := l.Connect(ctx, l.Nodes[i])
			if err != nil {
				return err
			}
			l.sessions[i] = session
		}

		err := l.sessions[i].Show(ctx, text)
		if err != nil {
			l.closeSession(ctx, i)
		}
		return err
	})
}

// KeepUp implements RollLock. Each process has sessions of its own.
func (l *SessionLock) KeepUp(ctx context.Context) error { return l.Claim(ctx) }

// Release implements RollLock.
func (l *SessionLock) Release(ctx context.Context) {
	for i := range l.sessions {
		l.closeSession(ctx, i)
	}
}

func (l *SessionLock) closeSession(ctx context.Context, i int) {
	if l.sessions[i] != nil {
		l.sessions[i].Close(ctx)
		l.sessions[i] = nil
	}
}

// onEachNode calls work for all nodes at once, and fails only if it has failed for each.
func (l *SessionLock) onEachNode(work func(i int) error) error {
	failures := make([]error, len(l.Nodes))
	var working sync.WaitGroup
	for i := range l.Nodes {
		working.Go(func() { failures[i] = work(i) })
	}
	working.Wait()

	if slices.Contains(failures, nil) {
		return nil
	}
	return failures[0]
}
