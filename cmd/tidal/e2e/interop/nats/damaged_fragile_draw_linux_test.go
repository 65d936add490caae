package nats_test

// This file turns a seed into cases with fragile streams, and runs each as a subtest.

import (
	"math/rand/v2"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// fragileCase is a check with the streams that exist only while it runs.
type fragileCase struct {
	name          string
	kinds         []natsStreamKind
	check         func(judge *fragileJudge, t *testing.T, random *rand.Rand) error
	isUnderWrites bool

	// killsServer gives the case a cluster of its own. After a kill, NATS 2.9.10 may lose writes and consumers, or
	// never catch up with the metadata, although tidal has stopped nothing.
	killsServer bool

	// detailSeed decides the rest, such as the streams' accounts and servers.
	detailSeed uint64
}

// fragileStream is a stream that becomes unavailable if one of its holders stops, or whose consumer does.
type fragileStream struct {
	*natsStream

	holders []*foreign.Service
	ledger  *damaged.Ledger
}

// checkDrawnFragileStreams runs all cases of a seed. Those that kill no server share one cluster.
func checkDrawnFragileStreams(t *testing.T, version natsVersion, seed uint64) {
	t.Helper()

	random := rand.New(rand.NewPCG(seed, 1))
	layout := drawNATSLayout(random)
	t.Logf("layout: %+v", layout)

	sharedJudge := newFragileJudge(t, version.start(t, layout), rig.Binary(t))

	for _, drawn := range drawFragileCases(random) {
		hasPassed := t.Run(drawn.name, func(t *testing.T) {
			judge := sharedJudge
			if drawn.killsServer {
				judge = newFragileJudge(t, version.start(t, layout), rig.Binary(t))
			}

			if err := judge.checkFragileCase(t, drawn); err != nil {
				t.Fatal(err)
			}
		})

		if !hasPassed {
			t.Fatal("the cluster may be beyond repair, so the remaining cases do not run")
		}
	}
}

// drawFragileCases tries each kind alone, so that no other kind can be the reason for a refusal, and then all together.
func drawFragileCases(random *rand.Rand) []fragileCase {
	cases := []fragileCase{
		{name: "all-kinds", kinds: fragileStreamKinds, check: (*fragileJudge).checkRollOfAllServers},
		{name: "peer-killed", kinds: fragileStreamKinds, check: (*fragileJudge).checkConsentTakesNoQuorum, killsServer: true},
		{name: "during-election", check: (*fragileJudge).checkElectionPermitsNoNeededServer, killsServer: true},
		{name: "one-of-two-killed", kinds: []natsStreamKind{twoCopiesInMemory}, check: (*fragileJudge).checkLastCopyIsKept, killsServer: true},
		{name: "holder-frozen", kinds: []natsStreamKind{onlyCopyInMemory}, check: (*fragileJudge).checkFrozenHolderIsRefused},
		{name: "holder-hidden", kinds: []natsStreamKind{onlyCopyInMemory}, check: (*fragileJudge).checkHiddenHolderIsRefused},
	}

	for _, kind := range fragileStreamKinds {
		cases = append(cases, fragileCase{name: kind.name, kinds: []natsStreamKind{kind}, check: (*fragileJudge).checkRollOfOneHolder})
	}

	for index := range cases {
		cases[index].isUnderWrites = damaged.DrawOneOf(random, true, true, false)
		cases[index].detailSeed = random.Uint64()
	}

	return damaged.ShuffledCopy(random, cases)
}

// createFragileStream draws an account and servers for a stream, and gives it a few messages to lose.
func (n *damageableNATS) createFragileStream(t *testing.T, kind natsStreamKind, random *rand.Rand) *fragileStream {
	t.Helper()

	account := damaged.DrawOneOf(random, natsOwnAccount, natsOtherAccount)
	serverIDs := drawServerIDs(random, idsOfServers(n.All), kind.replicas)
	created := n.createStream(t, kind, account, serverIDs)

	stream := &fragileStream{natsStream: created, holders: n.askForHolders(t, created), ledger: &damaged.Ledger{Store: created}}
	t.Logf("stream %s lies on %q, and needs each of %q", stream, serverIDs, idsOfServers(stream.holders))

	for range damaged.WritesAfterDamage {
		damaged.AwaitServers(t, stream.ledger.Write)
	}

	return stream
}

// askForHolders returns the servers of a stream's consumer. If the stream itself is fragile, they are its servers too.
func (n *damageableNATS) askForHolders(t *testing.T, stream *natsStream) []*foreign.Service {
	t.Helper()

	info := awaitNATS(t, stream.reader.Info)

	names := []string{info.Cluster.Leader}
	for _, follower := range info.Cluster.Replicas {
		names = append(names, follower.Name)
	}

	return slices.DeleteFunc(slices.Clone(n.All), func(server *foreign.Service) bool { return !slices.Contains(names, natsServerName(server)) })
}

// idsOfServers returns a set such as "ace".
func idsOfServers(servers []*foreign.Service) string {
	var ids []byte
	for _, server := range servers {
		ids = append(ids, server.ID...)
	}
	slices.Sort(ids)

	return string(ids)
}
