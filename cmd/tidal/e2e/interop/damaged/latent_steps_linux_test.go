package damaged_test

// This file has the steps that the latent damages and the busy applications of etcd and Patroni share.

import (
	"context"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/node/kit/sleep"
)

// changeUntilRepair changes what each node will read at its next start. The repair undoes that, and restarts the
// nodes that have read it.
func changeUntilRepair(t *testing.T, nodes []*foreign.Service, change func(node *foreign.Service) (undo func())) (repair func()) {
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

// createAndDeleteUntilRepair plays an application. It creates numbered things, and deletes each a few seconds later, so
// that some exist before a node's stop and are gone at its return. Like an application, it outlives failed requests.
func createAndDeleteUntilRepair(t *testing.T, create, remove func(number int) error) (repair func()) {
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
