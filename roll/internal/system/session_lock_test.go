package system_test

import (
	"context"
	"net"
	"testing"

	"tidal/roll/internal/system"
)

// nodeSession implements system.LockSession. Once it has ended, it shows nothing any more.
type nodeSession struct {
	text     string
	hasEnded bool
}

func (s *nodeSession) Show(_ context.Context, text string) error {
	if s.hasEnded {
		return net.ErrClosed
	}
	s.text = text
	return nil
}

func (s *nodeSession) Close(context.Context) { s.hasEnded = true }

// A roll restarts every node, so it would otherwise end up without any session.
func TestSessionLockReplacesASessionThatARestartHasEnded(t *testing.T) {
	var latest *nodeSession
	lock := &system.SessionLock{
		Holder: system.NewHolder("ada"),
		Nodes:  make([]system.Node, 1),
		Connect: func(context.Context, system.Node) (system.LockSession, error) {
			latest = &nodeSession{}
			return latest, nil
		},
	}
	if err := lock.Claim(t.Context()); err != nil {
		t.Fatal(err)
	}

	*latest = nodeSession{hasEnded: true}
	_ = lock.Claim(t.Context()) // This renewal finds out that the session has ended.
	err := lock.Claim(t.Context())
	if claim, _ := system.ParseClaim(latest.text); err != nil || claim.Operator != "ada" {
		t.Errorf("after the restart, the node shows %q: %v", latest.text, err)
	}
}
