package roll_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

// sharedMachine is the machine of node b of the rolled cluster. It also runs node b of the cluster "cache".
type sharedMachine struct {
	rolled, cache *fakeCluster
	cacheRunner   *roll.Runner
}

func newSharedMachine(t *testing.T) *sharedMachine {
	t.Helper()
	m := &sharedMachine{rolled: newFakeCluster(), cache: newFakeCluster()}
	m.cache.view.Cluster = "cache"
	plan, err := plans.New(m.cache.view, plans.Options{Only: []string{"b"}, Stall: 30 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	m.cacheRunner = &roll.Runner{System: m.cache, Journal: m.cache, Plan: plan, Roll: m.cache.roll}
	return m
}

// Restart reboots the machine, which restarts both of its nodes.
func (m *sharedMachine) Restart(ctx context.Context, n clusterview.Node, h roll.Hold) error {
	return errors.Join(m.rolled.Restart(ctx, n, h), m.cache.Restart(ctx, n, h))
}

func (m *sharedMachine) roll(t *testing.T) error {
	t.Helper()
	_, err := m.rolled.run(t, plans.Options{Only: []string{"b"}}, func(r *roll.Runner) {
		r.Driver = m
		r.Plan.SharedHosts = []plans.SharedHost{{Node: "b", Cluster: "cache", OtherNode: "b"}}
		r.Neighbours = map[string]*roll.Runner{"cache": m.cacheRunner}
	})
	return err
}

// atTheLastChecks changes the cache once its node has passed all checks of its own, while the
// rolled cluster is checked for the last time.
func (m *sharedMachine) atTheLastChecks(changeCache func()) {
	m.rolled.views = func(*fakeCluster) error {
		m.cache.mu.Lock()
		defer m.cache.mu.Unlock()
		if m.cache.last() == "b peers-acked" {
			changeCache()
		}
		return nil
	}
}

func TestSharedMachineIsNotRebootedUnlessTheOtherClusterIsKnownToAllowIt(t *testing.T) {
	for why, fault := range map[string]func(*sharedMachine){
		"check cache/view blocks node b": func(m *sharedMachine) {
			m.atTheLastChecks(func() { m.cache.views = func(*fakeCluster) error { return errors.New("no quorum") } })
		},
		"check cache/": func(m *sharedMachine) {
			m.atTheLastChecks(func() { m.cache.nodeLocked("c").Incarnation = "" })
		},
		"cluster cache: the hook before node b": func(m *sharedMachine) {
			m.cacheRunner.Before = func(context.Context, string) error { return errors.New("not now") }
		},
		"cluster cache: the journal could not record the state stop": func(m *sharedMachine) {
			m.cache.notes = refuseNote(roll.StateStop, errors.New("no quorum"))
		},
		"the lock of cluster cache was taken away": func(m *sharedMachine) {
			m.cache.notes = refuseNote(roll.StateCheck, &api.Error{Code: api.CodeStaleEpoch})
		},
		"was not restarted: cluster cache": func(m *sharedMachine) {
			// The lock is lost at the last moment, when only the renewal of the claim can show it.
			m.cacheRunner.AroundReboot = func(_ context.Context, _ clusterview.Node, _ roll.Hold, reboot func() error) error {
				m.cache.mu.Lock()
				m.cache.roll.Epoch++
				m.cache.mu.Unlock()
				return reboot()
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newSharedMachine(t)
			fault(m)

			wantPause(t, m.roll(t), why, "")
			m.rolled.wantTouched(t)
		})
	}
}

// refuseNote returns the answers of a journal that takes everything but one state.
func refuseNote(state roll.State, refusal error) func(api.RollAction, api.RollChange) error {
	return func(_ api.RollAction, c api.RollChange) error {
		if c.State == string(state) {
			return refusal
		}
		return nil
	}
}

func TestRollPausesIfTheOtherClustersNodeDoesNotComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSharedMachine(t)
		m.cache.restarts = func(s *fakeCluster, id string) error {
			s.away[id] = time.Time{}
			return nil
		}

		wantPause(t, m.roll(t), "cluster cache: waited for node b to come back", "")
	})
}

// Only a resume of the main roll can release the other cluster's lock.
func TestRollPausesIfTheOtherClustersLockCannotBeReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSharedMachine(t)
		m.cache.notes = func(a api.RollAction, _ api.RollChange) error {
			if a == api.RollEnd {
				return errors.New("no quorum")
			}
			return nil
		}

		wantPause(t, m.roll(t), "cluster cache: the journal could not be updated", "")
	})
}
