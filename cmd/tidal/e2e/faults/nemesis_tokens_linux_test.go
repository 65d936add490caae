package faults_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/client"
)

// Parameters of the holder of a lock.
const (
	fenceTable  = "locks"
	fenceTTL    = 2 * time.Second
	fenceWait   = 5 * time.Second // for one attempt
	fenceTokens = 10              // minimum number of tokens during the faults
)

// fence takes a lock again and again, and demands that each token is above the last.
type fence struct {
	k      *nemesis
	cl     *client.Client
	backup string // file with the table before its first token
	last   uint64
	count  int
}

func (k *nemesis) newFence() *fence {
	f := &fence{k: k, cl: k.ClientOf(k.t, k.Nodes...), backup: filepath.Join(k.Dir, "locks.gz")}
	k.problem(k.order("tables create " + fenceTable + " --history 1h"))
	k.problem(k.order("backup create " + f.backup + " --table " + fenceTable))
	return f
}

// take gets one token. It returns an error if the cluster gave none.
func (f *fence) take(when string) error {
	ctx, cancel := context.WithTimeout(f.k.t.Context(), fenceWait)
	defer cancel()
	lock, err := f.cl.Lock(ctx, fenceTable, "job", client.LockOptions{TTL: fenceTTL})
	if err != nil {
		return err
	}
	if lock.Token() <= f.last {
		f.k.problem(fmt.Errorf("%s, token %d follows token %d", when, lock.Token(), f.last))
	}
	f.last = max(f.last, lock.Token())
	f.count++
	_ = lock.Unlock(ctx) // otherwise the lease ends
	return nil
}

// beside returns a function that runs operate, and takes tokens meanwhile.
func (f *fence) beside(operate func(until time.Time)) func(time.Time) {
	return func(until time.Time) {
		ctx, cancel := context.WithCancel(f.k.t.Context())
		defer cancel()
		f.k.asides.Go(func() {
			for ctx.Err() == nil {
				_ = f.take("during the faults") // a fault may prevent it
				rig.Pause(stepRetry)
			}
		})
		operate(until)
	}
}

// throughDisasters takes a token after a recovery, and after each of two restores of the oldest backup.
func (f *fence) throughDisasters() {
	if f.count < fenceTokens {
		f.k.problem(fmt.Errorf("%d tokens during the faults: too few to prove anything", f.count))
	}
	for _, disaster := range []struct {
		name string
		run  func() error
	}{{"a recovery", f.recoverStaleDisk}, {"a restore", f.restore}, {"a second restore", f.restore}} {
		err := disaster.run()
		if err == nil {
			err = f.awaitToken("after " + disaster.name)
		}
		if err != nil {
			f.k.problem(fmt.Errorf("%s: %w", disaster.name, err))
			return
		}
		f.k.t.Logf("token %d after %s", f.last, disaster.name)
	}
}

func (f *fence) awaitToken(when string) error {
	return step("take the lock", func() error { return f.take(when) })
}

// recoverStaleDisk makes a cluster of one disk that lacks the last tokens.
func (f *fence) recoverStaleDisk() error {
	k := f.k
	table, err := f.cl.Table(k.t.Context(), fenceTable)
	if err != nil {
		return err
	}
	stale := slices.IndexFunc(k.Nodes, func(n *rig.Node) bool { return n.ID == table.Replicas[0].Node })
	if err = k.takeOut(stale); err != nil {
		return err
	}
	for range fenceTokens {
		if err = f.awaitToken("without the stale disk"); err != nil {
			return err
		}
	}
	for _, i := range k.members() {
		err = errors.Join(err, k.takeOut(i))
	}
	if err != nil {
		return err
	}
	if code, out := k.Tidal(k.t, "cluster", "recover", "--data", k.Data(k.Nodes[stale].ID), "--yes"); code != 0 {
		return fmt.Errorf("exit %d: %s", code, out)
	}
	return k.putIn(stale)
}

func (f *fence) restore() error {
	if err := f.k.dropTable("/v1/tables/" + fenceTable); err != nil {
		return err
	}
	return f.k.order("backup restore " + f.backup + " --replicas 1")
}
