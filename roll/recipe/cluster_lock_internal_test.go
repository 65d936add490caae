package recipe

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
)

// lockServer is the part of a cluster that stores both kinds of lock.
type lockServer struct {
	mu         sync.Mutex
	entryUntil time.Time
	shown      map[*lockClient]string
}

// lockClient is one operator's way to a lockServer. It implements system.ExpiringEntry and system.LockSession.
type lockClient struct {
	server   *lockServer
	isCutOff bool // The server's mutex guards it.
}

// call takes a moment before the server acts, so that the steps of two operators interleave.
func (c *lockClient) call(work func(s *lockServer) error) error {
	<-time.After(10 * time.Millisecond)
	c.server.mu.Lock()
	defer c.server.mu.Unlock()

	if c.isCutOff {
		return errors.New("no quorum")
	}
	return work(c.server)
}

func (c *lockClient) setCutOff(isCutOff bool) {
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	c.isCutOff = isCutOff
}

func (s *lockServer) hasEntry() bool { return time.Now().Before(s.entryUntil) }

func (c *lockClient) Exists(context.Context) (exists bool, _ error) {
	err := c.call(func(s *lockServer) error {
		exists = s.hasEntry()
		return nil
	})
	return exists, err
}

func (c *lockClient) Create(context.Context) error {
	return c.call(func(s *lockServer) error {
		if s.hasEntry() {
			return system.ErrLockTaken
		}
		s.entryUntil = time.Now().Add(system.RollLockLife)
		return nil
	})
}

func (c *lockClient) Renew(context.Context) (exists bool, _ error) {
	err := c.call(func(s *lockServer) error {
		exists = s.hasEntry()
		if exists {
			s.entryUntil = time.Now().Add(system.RollLockLife)
		}
		return nil
	})
	return exists, err
}

func (c *lockClient) Remove(context.Context) error {
	return c.call(func(s *lockServer) error {
		s.entryUntil = time.Time{}
		return nil
	})
}

func (c *lockClient) Show(_ context.Context, text string) error {
	return c.call(func(s *lockServer) error {
		s.shown[c] = text
		return nil
	})
}

// Close leaves the text of a client that is cut off, as a server does that has not noticed the end of a connection.
func (c *lockClient) Close(context.Context) {
	_ = c.call(func(s *lockServer) error {
		delete(s.shown, c)
		return nil
	})
}

func (c *lockClient) allShown(context.Context, system.Node) (texts []string, _ error) {
	err := c.call(func(s *lockServer) error {
		for _, text := range s.shown {
			texts = append(texts, text)
		}
		return nil
	})
	return texts, err
}

// lockingSystem is a profile that has nothing but a lock.
type lockingSystem struct {
	system.Cluster

	client       *lockClient
	usesSessions bool
}

func (s lockingSystem) RollLock(holder system.Claim) system.RollLock {
	if !s.usesSessions {
		return &system.EntryLock{Entry: s.client}
	}
	return &system.SessionLock{
		Holder:  holder,
		Nodes:   make([]system.Node, 1),
		Connect: func(context.Context, system.Node) (system.LockSession, error) { return s.client, nil },
		Shown:   s.client.allShown,
	}
}

// operator has a journal of their own.
type operator struct {
	*lockClient

	cluster *Cluster
	runner  *roll.Runner
	told    []string
}

func (o *operator) tell(text string) { o.told = append(o.told, text) }

func (o *operator) beginRoll(t *testing.T) (end func()) {
	t.Helper()
	end = sync.OnceFunc(o.cluster.HoldLock(t.Context(), o.runner, o.tell))
	t.Cleanup(end)
	return end
}

func (o *operator) mayStopNode() bool {
	return o.runner.Safe(context.Background(), nil).Level == checks.OK
}

// withTwoOperators runs a test for each kind of lock.
func withTwoOperators(t *testing.T, test func(t *testing.T, ada, bob *operator)) {
	t.Helper()
	for kind, usesSessions := range map[string]bool{"entry": false, "sessions": true} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := &lockServer{shown: map[*lockClient]string{}}
				newOperator := func(name string) *operator {
					o := &operator{lockClient: &lockClient{server: server}, runner: &roll.Runner{By: name}}
					o.runner.Safe = func(context.Context, []clusterview.Node) checks.Check { return checks.Check{Level: checks.OK} }
					o.cluster, _ = withFakeSystem(t, patroniSettings())
					o.cluster.mu.system = lockingSystem{client: o.lockClient, usesSessions: usesSessions}
					return o
				}
				test(t, newOperator("ada"), newOperator("bob"))
			})
		})
	}
}

func TestSecondOperatorIsRefusedUntilFirstRollEnds(t *testing.T) {
	withTwoOperators(t, func(t *testing.T, ada, bob *operator) {
		t.Helper()
		endRoll := ada.beginRoll(t)
		<-time.After(time.Hour)
		if err := bob.cluster.CheckNoOtherRoll(t.Context(), bob.tell); !isLocked(err) {
			t.Errorf("beside a running roll, the check returns %v", err)
		}

		endRoll()
		bob.told = nil
		if err := bob.cluster.CheckNoOtherRoll(t.Context(), bob.tell); err != nil || len(bob.told) > 0 {
			t.Errorf("after the roll, the check returns %v, and tells %q", err, bob.told)
		}
	})
}

func TestResumedRollStopsNoNodeWhileAnotherRuns(t *testing.T) {
	withTwoOperators(t, func(t *testing.T, ada, bob *operator) {
		t.Helper()
		endRoll := ada.beginRoll(t)
		bob.beginRoll(t)
		for range 600 {
			if !ada.mayStopNode() || bob.mayStopNode() {
				t.Fatalf("the holder may stop a node: %t; the newcomer: %t", ada.mayStopNode(), bob.mayStopNode())
			}
			<-time.After(100 * time.Millisecond)
		}

		// The holder's own stop may be the reason why the cluster does not answer.
		bob.setCutOff(true)
		<-time.After(time.Minute)
		if bob.mayStopNode() {
			t.Error("a cluster that does not answer counts as free")
		}

		bob.setCutOff(false)
		endRoll()
		<-time.After(2 * lockRenewalInterval)
		if !bob.mayStopNode() {
			t.Error("the newcomer does not get the free lock")
		}
	})
}

func TestOfTwoRollsThatBeginAtOnceExactlyOneGoesOn(t *testing.T) {
	withTwoOperators(t, func(t *testing.T, ada, bob *operator) {
		t.Helper()
		var beginning sync.WaitGroup
		beginning.Go(func() { ada.beginRoll(t) })
		beginning.Go(func() { bob.beginRoll(t) })
		beginning.Wait()

		for range 600 {
			if ada.mayStopNode() && bob.mayStopNode() {
				t.Fatal("both may stop a node")
			}
			<-time.After(100 * time.Millisecond)
		}
		if !ada.mayStopNode() && !bob.mayStopNode() {
			t.Error("neither goes on")
		}
	})
}

func TestLockOfKilledRollIsWaitedOut(t *testing.T) {
	withTwoOperators(t, func(t *testing.T, ada, bob *operator) {
		t.Helper()
		endRoll := ada.beginRoll(t)
		ada.setCutOff(true)
		endRoll()

		if err := bob.cluster.CheckNoOtherRoll(t.Context(), bob.tell); err != nil || len(bob.told) != 1 {
			t.Errorf("the check returns %v, and tells %q", err, bob.told)
		}

		bob.beginRoll(t)
		<-time.After(lockPatience)
		if !bob.mayStopNode() {
			t.Error("the lock of a killed roll stops the next one for good")
		}
	})
}

func TestClusterThatGrantsNoLockCanBeRepaired(t *testing.T) {
	withTwoOperators(t, func(t *testing.T, ada, _ *operator) {
		t.Helper()
		ada.setCutOff(true)
		if err := ada.cluster.CheckNoOtherRoll(t.Context(), ada.tell); err != nil {
			t.Errorf("the check returns %v", err)
		}

		ada.beginRoll(t)
		<-time.After(time.Minute)
		isTold := slices.ContainsFunc(ada.told, func(text string) bool { return strings.HasPrefix(text, "not checked") })
		if !ada.mayStopNode() || !isTold {
			t.Errorf("the roll may stop a node: %t; it tells %q", ada.mayStopNode(), ada.told)
		}
	})
}
