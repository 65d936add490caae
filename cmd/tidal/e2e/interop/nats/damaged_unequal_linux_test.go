package nats_test

// This file has the damages that make one server of NATS differ from the others, and the tests that concern only those.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// Release 0.7.0 compares only the last sequences. So it restarts all servers around a replica with a hole.
func TestControlDetectsUnequalCopiesOfNATSWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	layout := drawNATSLayoutOfSize(rand.New(rand.NewPCG(1, 0)), 3)
	damaged.CheckLatentControl(t, natsHazards(newestNATS(t)), layout, "replica-lacks-block", release)
}

func TestBusyNATSRaisesNoFalseAlarm(t *testing.T) {
	tier.SkipBelow(t, tier.Release)

	cluster := newestNATS(t).start(t, drawNATSLayoutOfSize(rand.New(rand.NewPCG(1, 0)), 3))

	var applications []func(context.Context, int) error
	for _, config := range []jetstream.StreamConfig{
		{Name: "COUNTED", MaxMsgs: 500},
		{Name: "AGED", MaxAge: 2 * time.Second},
		{Name: "LATEST", MaxMsgsPerSubject: 1},
		{Name: "SESSIONS", MaxMsgsPerSubject: 1, MaxAge: time.Second},
		{Name: "TIMED", AllowMsgTTL: true},
		{Name: "DELETED"},
		{Name: "QUEUE", Retention: jetstream.WorkQueuePolicy},
		{Name: "INTEREST", Retention: jetstream.InterestPolicy},
	} {
		applications = append(applications, cluster.newBusyApplication(t, config))
	}

	damaged.CheckLooksRaiseNoAlarm(t, &damaged.Operator{Setup: cluster.setup, RecipeBinary: rig.Binary(t)}, applications)
}

// newBusyApplication creates a stream with a consumer that acknowledges everything, and returns one round of a publisher.
func (n *damageableNATS) newBusyApplication(t *testing.T, config jetstream.StreamConfig) func(context.Context, int) error {
	t.Helper()
	const subjectCount = 300

	client := n.accounts[natsOwnAccount]
	config.Subjects = []string{config.Name + ".*"}
	config.Replicas = 3
	stream := awaitNATS(t, func(ctx context.Context) (jetstream.Stream, error) { return client.CreateStream(ctx, config) })

	consumer := awaitNATS(t, func(ctx context.Context) (jetstream.Consumer, error) {
		return stream.CreateOrUpdateConsumer(ctx, jetstream.ConsumerConfig{Durable: natsReaderName})
	})
	consuming, err := consumer.Consume(func(message jetstream.Msg) { _ = message.Ack() }) // A lost one is delivered again.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(consuming.Stop)

	return func(ctx context.Context, round int) error {
		ctx, cancel := context.WithTimeout(ctx, damaged.RequestLimit)
		defer cancel()

		var options []jetstream.PublishOpt
		if config.AllowMsgTTL {
			options = append(options, jetstream.WithMsgTTL(time.Duration(1+round%3)*time.Second))
		}

		subject := config.Name + "." + strconv.Itoa(round*round%subjectCount)
		receipt, publishErr := client.Publish(ctx, subject, make([]byte, round%100), options...)
		if publishErr == nil && config.Name == "DELETED" && round%3 == 0 {
			return stream.DeleteMsg(ctx, receipt.Sequence)
		}

		return publishErr
	}
}

// removeBlockOfReplica leaves a replica that has the last message of its stream, and lacks some before it.
func (n *damageableNATS) removeBlockOfReplica(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	// The low limit makes NATS choose its smallest blocks, so that these messages fill three of them.
	const messageCount = 80
	client := n.accounts[natsOwnAccount]
	stream := &natsStream{natsStreamKind: natsStreamKind{name: "HOLED"}, account: natsOwnAccount, client: client}
	stream.config = jetstream.StreamConfig{Name: stream.name, Replicas: 3, MaxBytes: 120_000, Placement: n.placementOfOwnAccount()}
	stream.handle = awaitNATS(t, func(ctx context.Context) (jetstream.Stream, error) { return client.CreateStream(ctx, stream.config) })
	for range messageCount {
		damaged.AwaitServers(t, func() error { return stream.publish(stream.name, make([]byte, 1000)) })
	}
	damaged.AwaitServers(t, func() error { return n.checkCopiesAgree(natsOwnAccount, stream.name) })

	holders := damaged.ShuffledCopy(random, n.serversWithIDs(n.layout.serversOfAccount[natsOwnAccount]))
	server := holders[0]
	n.neededServers = holders[1:]

	server.Stop()
	blocks := filepath.Join(n.usualSettings(server).StoreDir, "jetstream", natsOwnAccount, "streams", stream.name, "msgs")
	if err := os.Remove(filepath.Join(blocks, "2.blk")); err != nil {
		t.Fatal(err)
	}
	n.startWith(t, server, n.usualSettings(server))

	damaged.AwaitServers(t, func() error {
		count, err := n.messageCountAt(server, stream)
		if count >= messageCount {
			t.Fatalf("server %s has mended its copy by itself", server.ID)
		}

		return err
	})
	if n.version.isRecent {
		damaged.AwaitServers(t, n.CheckHealth)
	}

	return func() {
		n.rebuildReplicas(t, stream, server)
		stream.remove(t)
	}
}

// rebuildReplicas follows tidal's hint, and demands that all copies are complete afterwards.
func (n *damageableNATS) rebuildReplicas(t *testing.T, stream *natsStream, odd *foreign.Service) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		info, err := askNATSOnce(func(ctx context.Context) (*jetstream.StreamInfo, error) { return stream.handle.Info(ctx) })
		if err != nil || (info.Cluster.Leader != natsServerName(odd) && info.Cluster.Leader != "") {
			return err
		}

		_, err = stream.client.Conn().Request("$JS.API.STREAM.LEADER.STEPDOWN."+stream.name, nil, damaged.RequestLimit)
		return errors.Join(errors.New("no sound replica leads"), err)
	})

	for _, replicas := range []int{1, 3} {
		stream.config.Replicas = replicas
		awaitNATS(t, func(ctx context.Context) (jetstream.Stream, error) {
			return stream.client.UpdateStream(ctx, stream.config)
		})

		damaged.AwaitServers(t, func() error {
			copies, err := n.lastSequences(natsOwnAccount, stream.name)
			if err == nil && len(copies) != replicas {
				return fmt.Errorf("the stream has the copies %v, and should have %d", copies, replicas)
			}

			return err
		})
	}

	damaged.AwaitServers(t, func() error { return n.checkCopiesAgree(natsOwnAccount, stream.name) })
}

// raisePayloadOfOneServer lets the clients of one server send messages that each other server would refuse.
func (n *damageableNATS) raisePayloadOfOneServer(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := damaged.DrawOneOf(random, n.All...)
	usual := foreign.ReadFile(t, n.configPath(server))

	reloadWith := func(config string, limit int) {
		foreign.WriteFile(t, n.configPath(server), config, 0o600)
		if signalErr := server.Process().Signal(syscall.SIGHUP); signalErr != nil {
			t.Fatal(signalErr)
		}

		damaged.AwaitServers(t, func() error {
			page, pageErr := n.monitorPage(server, "/varz")
			if !regexp.MustCompile(`"max_payload": ?` + strconv.Itoa(limit)).Match(page) {
				return errors.Join(fmt.Errorf("server %s has not reloaded its file", server.ID), pageErr)
			}

			return nil
		})
	}
	reloadWith(usual+"max_payload: 2MB\n", 2<<20)

	return func() { reloadWith(usual, 1<<20) }
}
