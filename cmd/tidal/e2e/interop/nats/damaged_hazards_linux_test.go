package nats_test

// This file has the damages of NATS.

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
)

// The ballast takes two minutes to cross a slow link, which is longer than any outage that the first rule accepts.
const (
	natsBallastMessages    = 64
	natsBallastMessageSize = 128 << 10
)

func natsHazards(version natsVersion) damaged.Table[natsLayout, *damageableNATS] {
	hasFiveServers := func(layout natsLayout) bool { return layout.serverCount == 5 }

	hazards := damaged.Table[natsLayout, *damageableNATS]{
		DrawLayout: drawNATSLayout,
		Start:      version.start,
		Damages: []damaged.Damage[natsLayout, *damageableNATS]{
			{Name: "server-killed", Inflict: (*damageableNATS).killHolder},
			{Name: "server-frozen", Inflict: (*damageableNATS).freezeHolder},
			{Name: "server-wiped-and-catching-up", Inflict: (*damageableNATS).wipeHolder},
			{Name: "server-on-its-own", Inflict: (*damageableNATS).startHolderOnItsOwn},
			{Name: "server-lame-duck", Inflict: (*damageableNATS).makeHolderLameDuck},
			{Name: "unlisted-killed", Inflict: (*damageableNATS).killUnlistedHolder, Needs: hasFiveServers},
			{Name: "unlisted-frozen", Inflict: (*damageableNATS).freezeUnlistedHolder, Needs: hasFiveServers},
			{Name: "two-of-five-down", Inflict: (*damageableNATS).killTwoServers, Needs: hasFiveServers},
			{Name: "wrong-monitor-port", Inflict: (*damageableNATS).mistypeMonitorPort},
			{Name: "server-down-and-monitor-port-wrong", Inflict: (*damageableNATS).mistypeMonitorPortAndKillPeer},

			// These are in nats_unequal_linux_test.go.
			{Name: "replica-lacks-block", Inflict: (*damageableNATS).removeBlockOfReplica, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "others-take-smaller-messages", Inflict: (*damageableNATS).raisePayloadOfOneServer, ExpectedRoll: damaged.RollThatFindsLatentDamage},

			// These are in nats_latent_linux_test.go.
			{Name: "account-unsaved", Inflict: (*damageableNATS).addUnsavedAccount, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "file-broken", Inflict: (*damageableNATS).breakFiles, ExpectedRoll: damaged.RollThatFindsLatentDamage},
		},
	}

	if version.isRecent {
		hazards.Damages = append(hazards.Damages, []damaged.Damage[natsLayout, *damageableNATS]{
			{Name: "leaf-port-blocked", Inflict: (*damageableNATS).blockLeafPorts, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "leaf-certificate-expired", Inflict: (*damageableNATS).expireLeafCertificates, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "applications-busy", Inflict: (*damageableNATS).runApplications, ExpectedRoll: damaged.RollBesideApplications},
		}...)
	}

	return hazards
}

// drawHolders returns a sturdy stream in a file, and its three servers in a drawn order. The first is to be damaged.
func (n *damageableNATS) drawHolders(t *testing.T, random *rand.Rand) (*natsStream, []*foreign.Service) {
	t.Helper()

	isInMemory := func(stream *natsStream) bool { return stream.storage == jetstream.MemoryStorage }
	stream := damaged.DrawOneOf(random, slices.DeleteFunc(slices.Clone(n.sturdyStreams), isInMemory)...)

	holders := damaged.ShuffledCopy(random, n.serversWithIDs(n.layout.serversOfAccount[stream.account]))
	t.Logf("the damage is done to server %s, which holds %s with %s and %s", holders[0].ID, stream, holders[1].ID, holders[2].ID)
	n.noteDamage(holders[:1], holders[1:])

	return stream, holders
}

// noteDamage makes the operator try to force a roll of a needed server. Without --skip, the roll would be refused just
// because some node is not ready, and the rules about JetStream would stay untried.
func (n *damageableNATS) noteDamage(victims, needed []*foreign.Service) {
	flags := []string{damaged.AllowUnavailable, damaged.AllowDataLoss}
	for _, server := range victims {
		flags = append(flags, "--skip", server.ID)
	}

	n.setup.Mistakes.ForcingFlags = flags
	n.neededServers = needed
}

// drawHolder returns a server that holds copies of sturdy streams.
func (n *damageableNATS) drawHolder(t *testing.T, random *rand.Rand) *foreign.Service {
	t.Helper()

	_, holders := n.drawHolders(t, random)
	return holders[0]
}

func (n *damageableNATS) killHolder(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	n.drawHolder(t, random).Process().Kill()

	return damaged.NothingToRepair
}

func (n *damageableNATS) freezeHolder(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := n.drawHolder(t, random)
	n.setup.Supervisor.Freeze(t, server, server.PID())

	return damaged.NothingToRepair
}

func (n *damageableNATS) killUnlistedHolder(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := n.drawHolder(t, random)
	server.Process().Kill()

	return n.unlist(server)
}

func (n *damageableNATS) freezeUnlistedHolder(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := n.drawHolder(t, random)
	n.setup.Supervisor.Freeze(t, server, server.PID())

	return n.unlist(server)
}

// unlist takes a server out of the recipe, so that only its peers can tell tidal about it.
func (n *damageableNATS) unlist(server *foreign.Service) (repair func()) {
	n.setup.ListedNodes = slices.DeleteFunc(slices.Clone(n.All), func(listed *foreign.Service) bool { return listed == server })
	n.noteDamage(nil, n.neededServers) // A roll can skip only what it knows.

	return func() { n.setup.ListedNodes = n.All }
}

// killTwoServers leaves every stream its quorum. The metadata then needs each remaining server.
func (n *damageableNATS) killTwoServers(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	servers := damaged.ShuffledCopy(random, n.All)
	for n.shareAStream(servers[0], servers[1]) {
		servers = damaged.ShuffledCopy(random, n.All)
	}

	for _, server := range servers[:2] {
		t.Logf("server %s is killed", server.ID)
		server.Process().Kill()
	}

	n.noteDamage(servers[:2], servers[2:])
	n.writesMetadata.Store(true)

	return func() { n.writesMetadata.Store(false) }
}

func (n *damageableNATS) shareAStream(first, second *foreign.Service) bool {
	for _, ids := range n.layout.serversOfAccount {
		if strings.Contains(ids, first.ID) && strings.Contains(ids, second.ID) {
			return true
		}
	}

	return false
}

func (n *damageableNATS) mistypeMonitorPort(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	n.hideMonitorPort(t, n.drawHolder(t, random))

	return damaged.NothingToRepair
}

// mistypeMonitorPortAndKillPeer hides a server from tidal that a stream's quorum needs.
func (n *damageableNATS) mistypeMonitorPortAndKillPeer(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	_, holders := n.drawHolders(t, random)
	n.hideMonitorPort(t, holders[0])

	t.Logf("server %s is killed", holders[1].ID)
	holders[1].Process().Kill()
	n.noteDamage(holders[:2], holders[2:])

	return damaged.NothingToRepair
}

// hideMonitorPort gives a server a monitoring port in the recipe on which nothing listens.
func (n *damageableNATS) hideMonitorPort(t *testing.T, server *foreign.Service) {
	t.Helper()

	entry := fmt.Sprintf("%s = { host = %q", server.ID, server.Host)
	wrongEntry := fmt.Sprintf("%s, monitor_port = %q", entry, foreign.ReservePorts(t, 1)[0])

	n.setup.Mistakes.EditRecipe = func(recipe string) string {
		if !strings.Contains(recipe, entry) {
			t.Fatalf("the recipe lacks %q:\n%s", entry, recipe)
		}

		return strings.Replace(recipe, entry, wrongEntry, 1)
	}
}

// wipeHolder starts a server with an empty store behind a slow link, so that it is still catching up when tidal looks.
func (n *damageableNATS) wipeHolder(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	stream, holders := n.drawHolders(t, random)
	server := holders[0]

	stream.addBallast(t, random)
	fullCount := awaitNATS(t, stream.messageCount)

	n.avoidedServer.Store(server)
	n.stopAndWipe(t, server)

	// The server has only a route to itself. So it waits for its peers, which call it through the link.
	hiddenAddress := net.JoinHostPort(server.Host, foreign.ReservePorts(t, 1)[0])
	settings := n.usualSettings(server)
	settings.RouteAddress = hiddenAddress
	settings.Routes = []string{hiddenAddress}
	settings.InCluster = []string{fmt.Sprintf("advertise: %q", n.routeAddress(server))}
	n.startWith(t, server, settings)

	// After a roll of this server the link is fast, because that roll would otherwise wait for minutes.
	stopLink := startSlowLink(t, n.routeAddress(server), hiddenAddress, server.Process().Running)

	damaged.AwaitServers(t, func() error {
		count, err := n.messageCountAt(server, stream)
		if count >= fullCount {
			t.Fatalf("server %s has caught up despite the slow link", server.ID)
		}

		return err
	})

	return func() {
		// NATS 2.9 may never mend the raft log of a server that has stopped while it was catching up.
		n.stopAndWipe(t, server)
		stopLink()
		n.returnToUsualSettings(t, server)
	}
}

func (n *damageableNATS) stopAndWipe(t *testing.T, server *foreign.Service) {
	t.Helper()

	server.Stop()
	if err := os.RemoveAll(n.usualSettings(server).StoreDir); err != nil {
		t.Fatal(err)
	}
}

// addBallast publishes random bytes, because NATS compresses what it sends to a peer that catches up.
func (s *natsStream) addBallast(t *testing.T, random *rand.Rand) {
	t.Helper()

	body := make([]byte, natsBallastMessageSize)
	for index := range body {
		body[index] = byte(random.Uint32())
	}

	for range natsBallastMessages {
		damaged.AwaitServers(t, func() error { return s.publish(s.otherSubject(), body) })
	}
}

// startHolderOnItsOwn starts a server without its cluster and with an empty store. It then reports itself as healthy.
func (n *damageableNATS) startHolderOnItsOwn(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := n.drawHolder(t, random)
	n.avoidedServer.Store(server)
	server.Stop()

	settings := n.usualSettings(server)
	settings.RouteAddress = ""
	settings.StoreDir += "-empty"
	n.startWith(t, server, settings)
	damaged.AwaitServers(t, func() error { return n.checkServerIsHealthy(server) })

	return func() { n.returnToUsualSettings(t, server) }
}

// startWith starts a stopped server. It keeps the settings through a roll.
func (n *damageableNATS) startWith(t *testing.T, server *foreign.Service, settings serverconfig.NATS) {
	t.Helper()

	n.configure(t, server, settings)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
}

func (n *damageableNATS) returnToUsualSettings(t *testing.T, server *foreign.Service) {
	t.Helper()

	server.Process().Kill()
	n.startWith(t, server, n.usualSettings(server))
	n.avoidedServer.Store(nil)
}

// makeHolderLameDuck begins a graceful stop, which a client prolongs to the end of the grace period.
func (n *damageableNATS) makeHolderLameDuck(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	server := n.drawHolder(t, random)
	address := net.JoinHostPort(server.Host, n.clientPort)

	warned := make(chan struct{}, 1)
	onWarning := nats.LameDuckModeHandler(func(*nats.Conn) { warned <- struct{}{} })

	client, err := nats.Connect(address, n.loginOf(natsOwnAccount), nats.NoReconnect(), onWarning)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)

	if err = server.Process().Signal(syscall.SIGUSR2); err != nil {
		t.Fatal(err)
	}

	damaged.AwaitServers(t, func() error {
		if len(warned) == 0 {
			return fmt.Errorf("server %s has not announced lame duck mode", server.ID)
		}

		return nil
	})

	// NATS 2.9 votes until it exits. So the stop of a peer does harm only if it lasts that long.
	n.setup.Supervisor.SlowRestartsUntil(server.Process().Exited())

	return func() { n.returnToUsualSettings(t, server) }
}
