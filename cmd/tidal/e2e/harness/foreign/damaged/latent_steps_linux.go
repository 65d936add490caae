package damaged

// This file has the steps that the latent damages and the busy applications of etcd and Patroni share.

import (
	"context"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/node/kit/sleep"
)

// ChangeUntilRepair changes what each node will read at its next start. The repair undoes that, and restarts the
// nodes that have read it.
func ChangeUntilRepair(t *testing.T, nodes []*foreign.Service, change func(node *foreign.Service) (undo func())) (repair func()) {
	t.Helper()

	undos := map[*foreign.Service]func(){}
	startsBefore := map[*foreign.Service]int{}
	for _, node := range nodes {
		undos[node] = change(node)
		startsBefore[node] = node.Starts()
	}

	return func() {
		for _, node := range nodes {
			undos[node]()
			if node.Starts() == startsBefore[node] {
				continue
			}

			node.Stop()
			if err := node.Start(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// CreateAndDeleteUntilRepair plays an application. It creates numbered things, and deletes each a few seconds later, so
// that some exist before a node's stop and are gone at its return. Like an application, it outlives failed requests.
func CreateAndDeleteUntilRepair(t *testing.T, create, remove func(number int) error) (repair func()) {
	t.Helper()

	const (
		pause      = 500 * time.Millisecond
		livingSets = 5
	)
	for number := range livingSets {
		if err := create(number); err != nil {
			t.Fatalf("the set-up has failed: %v", err)
		}
	}

	ctx, stop := context.WithCancel(t.Context())
	var application sync.WaitGroup
	application.Go(func() {
		for oldest := 0; sleep.For(ctx, pause); oldest++ {
			_ = create(oldest + livingSets)
			_ = remove(oldest)
		}
	})
	t.Cleanup(application.Wait)

	return func() {
		stop()
		application.Wait()
	}
}

// AwaitRevival starts the nodes that are down until the cluster is healthy. A node that was started with a broken file
// may not have exited yet at the first try.
func AwaitRevival(t *testing.T, supervisor *Supervisor, checkHealth func() error) {
	t.Helper()

	AwaitServers(t, func() error {
		supervisor.ReviveAll(t)
		return checkHealth()
	})
}

// RepeatInBackground lets each round last a second, and then ends it. stop ends the last one.
func RepeatInBackground(t *testing.T, endRound, beginRound func(round int)) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())

	var running sync.WaitGroup
	running.Go(func() {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()

		for round := 0; ctx.Err() == nil; round++ {
			beginRound(round)
			select {
			case <-ticker.C:
			case <-ctx.Done():
			}
			endRound(round)
		}
	})

	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)

	return stop
}
