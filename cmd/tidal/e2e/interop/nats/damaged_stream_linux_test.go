package nats_test

// This file has the kinds of stream that the tests of NATS create, and writes to and reads from one stream.

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// natsReaderName is the name of the durable consumer that each stream has.
const natsReaderName = "reader"

// natsStreamKind describes a stream with its durable consumer.
type natsStreamKind struct {
	// name is also the stream's name. No name is part of another, because the test searches for them in plans.
	name string

	replicas int
	storage  jetstream.StorageType

	// readerReplicas is 0 if the consumer has as many replicas as its stream.
	readerReplicas   int
	isReaderInMemory bool
}

var (
	sturdyStreamKinds = []natsStreamKind{
		{name: "FILE3", replicas: 3, storage: jetstream.FileStorage},
		{name: "MEMORY3", replicas: 3, storage: jetstream.MemoryStorage},
	}

	onlyCopyInMemory  = natsStreamKind{name: "MEMORY1", replicas: 1, storage: jetstream.MemoryStorage}
	twoCopiesInMemory = natsStreamKind{name: "MEMORY2", replicas: 2, storage: jetstream.MemoryStorage}

	// fragileStreamKinds become unavailable if one server stops, or their consumers do.
	fragileStreamKinds = []natsStreamKind{
		onlyCopyInMemory,
		twoCopiesInMemory,
		{name: "FILE1", replicas: 1, storage: jetstream.FileStorage},
		{name: "FILE2", replicas: 2, storage: jetstream.FileStorage},
		{name: "READER_IN_MEMORY", replicas: 3, storage: jetstream.FileStorage, readerReplicas: 1, isReaderInMemory: true},
		{name: "READER_IN_FILE", replicas: 3, storage: jetstream.FileStorage, readerReplicas: 1},
	}
)

func (k natsStreamKind) stopErasesMessages() bool {
	return k.replicas == 1 && k.storage == jetstream.MemoryStorage
}

// stopErasesReader also holds if the messages are erased, because the consumer's place among them then means nothing.
func (k natsStreamKind) stopErasesReader() bool {
	return k.stopErasesMessages() || (k.readerReplicas == 1 && k.isReaderInMemory)
}

// natsStream is a stream in a running cluster. It is a ledgerStore.
type natsStream struct {
	natsStreamKind

	account string
	client  jetstream.JetStream
	config  jetstream.StreamConfig
	handle  jetstream.Stream
	reader  jetstream.Consumer
}

func (s *natsStream) String() string { return s.account + "/" + s.name }

// ledgerPrefix and a number make the subject of a write of the ledger.
func (s *natsStream) ledgerPrefix() string { return s.name + ".ledger." }

// otherSubject is for the messages that are no part of the ledger.
func (s *natsStream) otherSubject() string { return s.name + ".other" }

// createStream creates a stream on a set of servers such as "ace", with a consumer that has acknowledged one message.
func (n *damageableNATS) createStream(t *testing.T, kind natsStreamKind, account, serverIDs string) *natsStream {
	t.Helper()

	stream := &natsStream{natsStreamKind: kind, account: account, client: n.accounts[account]}
	stream.config = jetstream.StreamConfig{
		Name:      kind.name,
		Subjects:  []string{stream.ledgerPrefix() + "*", stream.otherSubject()},
		Replicas:  kind.replicas,
		Storage:   kind.storage,
		Placement: &jetstream.Placement{Tags: []string{serverIDs}},
	}

	stream.create(t)

	return stream
}

func (s *natsStream) create(t *testing.T) {
	t.Helper()

	s.handle = awaitNATS(t, func(ctx context.Context) (jetstream.Stream, error) {
		return s.client.CreateStream(ctx, s.config)
	})

	s.createReader(t)
}

func (s *natsStream) createReader(t *testing.T) {
	t.Helper()

	s.reader = awaitNATS(t, func(ctx context.Context) (jetstream.Consumer, error) {
		return s.handle.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{
			Durable:       natsReaderName,
			Replicas:      s.readerReplicas,
			MemoryStorage: s.isReaderInMemory,
			AckPolicy:     jetstream.AckAllPolicy,
		})
	})

	damaged.AwaitServers(t, s.advanceReader)
	damaged.AwaitServers(t, s.checkReaderKeptItsPlace)
}

func (s *natsStream) removeReader(t *testing.T) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		_, err := askNATSOnce(func(ctx context.Context) (struct{}, error) {
			return struct{}{}, s.handle.DeleteConsumer(ctx, natsReaderName)
		})
		if errors.Is(err, jetstream.ErrConsumerNotFound) {
			return nil
		}

		return err
	})
}

func (s *natsStream) remove(t *testing.T) {
	t.Helper()
	removeNATSStream(t, s.client, s.name)
}

func removeNATSStream(t *testing.T, client jetstream.JetStream, name string) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		_, err := askNATSOnce(func(ctx context.Context) (struct{}, error) { return struct{}{}, client.DeleteStream(ctx, name) })
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			return nil
		}

		return err
	})
}

func (s *natsStream) publish(subject string, body []byte) error {
	_, err := askNATSOnce(func(ctx context.Context) (*jetstream.PubAck, error) { return s.client.Publish(ctx, subject, body) })
	if err != nil {
		return fmt.Errorf("publish to stream %s: %w", s, err)
	}

	return nil
}

// describeAs changes the stream's description, which is part of JetStream's metadata.
func (s *natsStream) describeAs(description string) error {
	config := s.config
	config.Description = description

	_, err := askNATSOnce(func(ctx context.Context) (jetstream.Stream, error) { return s.client.UpdateStream(ctx, config) })
	if err != nil {
		return fmt.Errorf("change the settings of stream %s: %w", s, err)
	}

	return nil
}

func (s *natsStream) StoreNumber(number int) error {
	return s.publish(s.ledgerPrefix()+strconv.Itoa(number), nil)
}

// StoredNumbers asks the stream's leader for the subjects of its messages. A consumer would change what tidal sees.
func (s *natsStream) StoredNumbers() ([]int, error) {
	info, err := askNATSOnce(func(ctx context.Context) (*jetstream.StreamInfo, error) {
		return s.handle.Info(ctx, jetstream.WithSubjectFilter(s.ledgerPrefix()+"*"))
	})
	if err != nil {
		return nil, fmt.Errorf("read stream %s: %w", s, err)
	}

	if info.Cluster == nil || info.Cluster.Leader == "" {
		return nil, fmt.Errorf("stream %s has no leader", s)
	}

	var numbers []int
	for subject := range info.State.Subjects {
		number, parseErr := strconv.Atoi(strings.TrimPrefix(subject, s.ledgerPrefix()))
		if parseErr != nil {
			return nil, parseErr
		}

		numbers = append(numbers, number)
	}

	return numbers, nil
}

func (s *natsStream) messageCount(ctx context.Context) (uint64, error) {
	info, err := s.handle.Info(ctx)
	if err != nil {
		return 0, err
	}

	return info.State.Msgs, nil
}

// advanceReader makes the consumer acknowledge a message, so that it has something to lose.
func (s *natsStream) advanceReader() error {
	if err := s.publish(s.otherSubject(), nil); err != nil {
		return err
	}

	message, err := s.reader.Next(jetstream.FetchMaxWait(damaged.RequestLimit))
	if err != nil {
		return fmt.Errorf("consume from stream %s: %w", s, err)
	}

	_, err = askNATSOnce(func(ctx context.Context) (any, error) { return nil, message.DoubleAck(ctx) })
	return err
}

func (s *natsStream) checkReaderKeptItsPlace() error {
	info, err := askNATSOnce(s.reader.Info)
	if err != nil {
		return fmt.Errorf("ask the consumer of stream %s: %w", s, err)
	}

	if info.AckFloor.Stream == 0 {
		return fmt.Errorf("the consumer of stream %s has forgotten its acknowledgement", s)
	}

	return nil
}

// checkReaderIsReplicated fails unless the consumer's leader finds all its followers current.
func (s *natsStream) checkReaderIsReplicated() error {
	info, err := askNATSOnce(s.reader.Info)
	if err != nil {
		return fmt.Errorf("ask the consumer of stream %s: %w", s, err)
	}

	if info.Cluster == nil || info.Cluster.Leader == "" {
		return fmt.Errorf("the consumer of stream %s has no leader", s)
	}

	if err = checkFollowersAreCurrent(*info.Cluster); err != nil {
		return fmt.Errorf("the consumer of stream %s: %w", s, err)
	}

	return nil
}
