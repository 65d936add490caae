package nats_test

// This file has the test's clients of a NATS cluster.

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

const (
	natsBucketName = "WATCHED"

	// natsPingInterval is short, so that a client soon leaves a frozen server.
	natsPingInterval = 500 * time.Millisecond
)

// connect returns a client that moves from server to server until the test ends.
func (n *damageableNATS) connect(t *testing.T, account string) jetstream.JetStream {
	t.Helper()

	var addresses []string
	for _, server := range n.All {
		addresses = append(addresses, net.JoinHostPort(server.Host, n.clientPort))
	}

	connection, err := nats.Connect(strings.Join(addresses, ","),
		n.loginOf(account),
		nats.SetCustomDialer(n),
		nats.PingInterval(natsPingInterval),
		nats.MaxReconnects(-1),
		nats.ReconnectWait(damaged.LedgerWriteInterval),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // The default prints each pause of a watcher.
	)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(connection.Close)

	client, err := jetstream.New(connection)
	if err != nil {
		t.Fatal(err)
	}

	return client
}

func (n *damageableNATS) loginOf(account string) nats.Option {
	return func(options *nats.Options) error {
		options.User = natsUserOf(account)
		options.Password = natsPassword
		if n.layout.hasTLS {
			return nats.Secure(n.TLS.Clone())(options)
		}

		return nil
	}
}

// Dial connects the test's clients to any server but the avoided one.
func (n *damageableNATS) Dial(network, address string) (net.Conn, error) {
	if avoided := n.avoidedServer.Load(); avoided != nil && address == net.JoinHostPort(avoided.Host, n.clientPort) {
		return nil, fmt.Errorf("the test avoids server %s", avoided.ID)
	}

	return net.DialTimeout(network, address, damaged.RequestLimit)
}

// askNATSOnce gives up a request after damagedRequestLimit.
func askNATSOnce[Answer any](request func(ctx context.Context) (Answer, error)) (Answer, error) {
	ctx, cancel := context.WithTimeout(context.Background(), damaged.RequestLimit)
	defer cancel()

	return request(ctx)
}

// awaitNATS repeats a request of the set-up until it succeeds.
func awaitNATS[Answer any](t *testing.T, request func(ctx context.Context) (Answer, error)) Answer {
	t.Helper()

	var answer Answer
	damaged.AwaitServers(t, func() error {
		var err error
		answer, err = askNATSOnce(request)
		return err
	})

	return answer
}

func (n *damageableNATS) placementOfOwnAccount() *jetstream.Placement {
	return &jetstream.Placement{Tags: []string{n.layout.serversOfAccount[natsOwnAccount]}}
}

func (n *damageableNATS) createCanary(t *testing.T) {
	t.Helper()

	config := jetstream.StreamConfig{Name: natsCanaryName, Replicas: 3, Placement: n.placementOfOwnAccount()}
	awaitNATS(t, func(ctx context.Context) (jetstream.Stream, error) {
		return n.accounts[natsOwnAccount].CreateStream(ctx, config)
	})
}

func (n *damageableNATS) createBucket(t *testing.T) {
	t.Helper()

	config := jetstream.KeyValueConfig{Bucket: natsBucketName, Replicas: 3, Placement: n.placementOfOwnAccount()}
	awaitNATS(t, func(ctx context.Context) (jetstream.KeyValue, error) {
		return n.accounts[natsOwnAccount].CreateKeyValue(ctx, config)
	})
}

// watchBucket creates an ephemeral consumer with one replica in memory. It is no reason to refuse a stop, because its
// client creates it again.
func (n *damageableNATS) watchBucket(t *testing.T) {
	t.Helper()

	bucket := awaitNATS(t, func(ctx context.Context) (jetstream.KeyValue, error) {
		return n.accounts[natsOwnAccount].KeyValue(ctx, natsBucketName)
	})

	// The watcher ends with the test's context.
	damaged.AwaitServers(t, func() error {
		_, err := bucket.WatchAll(t.Context())
		return err
	})
}

// StoreNumber returns nil only if every sturdy stream has acknowledged the number.
func (n *damageableNATS) StoreNumber(number int) error {
	n.ledgerGate.RLock()
	defer n.ledgerGate.RUnlock()

	problems := make([]error, len(n.sturdyStreams))

	var writers sync.WaitGroup
	for index, stream := range n.sturdyStreams {
		writers.Go(func() { problems[index] = stream.StoreNumber(number) })
	}
	writers.Wait()

	if n.writesMetadata.Load() {
		problems = append(problems, n.sturdyStreams[0].describeAs(strconv.Itoa(number)))
	}

	return errors.Join(problems...)
}

// StoredNumbers returns the numbers that every sturdy stream has.
func (n *damageableNATS) StoredNumbers() ([]int, error) {
	var common []int
	for index, stream := range n.sturdyStreams {
		numbers, err := stream.StoredNumbers()
		if err != nil {
			return nil, err
		}

		if err = stream.checkReaderKeptItsPlace(); err != nil {
			return nil, err
		}

		if index == 0 {
			common = numbers
		}
		common = slices.DeleteFunc(slices.Clone(common), func(number int) bool { return !slices.Contains(numbers, number) })
	}

	return common, nil
}
