package nats_test

// This file repairs the damage that NATS 2.9 does to itself, as an operator would. No order of stops avoids that damage,
// and tidal is right to refuse a cluster that has it.

import (
	"errors"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

func (n *damageableNATS) mendOwnFaults(t *testing.T) {
	t.Helper()

	n.replaceDivergedStreams(t)
	n.replaceStuckReaders(t)
}

// replaceDivergedStreams creates those streams anew whose copies end at different sequences. That often follows the
// thaw of a frozen leader, and NATS does not notice it. Issue 4174 of nats-io/nats-server describes such copies.
func (n *damageableNATS) replaceDivergedStreams(t *testing.T) {
	t.Helper()

	for _, stream := range n.sturdyStreams {
		if n.hasDiverged(t, stream.account, stream.name) {
			n.replaceAndRefill(t, stream)
		}
	}

	if n.hasDiverged(t, natsOwnAccount, natsCanaryName) {
		removeNATSStream(t, n.accounts[natsOwnAccount], natsCanaryName)
		n.createCanary(t)
	}
}

func (n *damageableNATS) hasDiverged(t *testing.T, accountName, streamName string) bool {
	t.Helper()

	err := n.checkCopiesAgree(accountName, streamName)
	if !errors.Is(err, errCopiesDiffer) {
		return false
	}

	t.Logf("a stream is replaced, because NATS does not mend it: %v", err)
	return true
}

// replaceAndRefill carries over only the writes that the stream's leader has, so that a lost write stays lost.
func (n *damageableNATS) replaceAndRefill(t *testing.T, stream *natsStream) {
	t.Helper()

	n.ledgerGate.Lock()
	defer n.ledgerGate.Unlock()

	var numbers []int
	damaged.AwaitServers(t, func() error {
		var err error
		numbers, err = stream.StoredNumbers()
		return err
	})

	stream.remove(t)
	stream.create(t)

	for _, number := range numbers {
		damaged.AwaitServers(t, func() error { return stream.StoreNumber(number) })
	}
}

// replaceStuckReaders creates those consumers in memory anew that have a replica which does not catch up. The leader of
// such a consumer logs "possibly beyond our last index", because its raft log lacks the entry that the follower needs.
func (n *damageableNATS) replaceStuckReaders(t *testing.T) {
	t.Helper()

	for _, stream := range n.sturdyStreams {
		if stream.storage != jetstream.MemoryStorage {
			continue
		}

		if err := stream.checkReaderIsReplicated(); err != nil {
			t.Logf("a consumer is replaced, because NATS does not mend it: %v", err)
			stream.removeReader(t)
			stream.createReader(t)
		}
	}
}
