package system

import (
	"context"
	"slices"
	"sync"
)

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
