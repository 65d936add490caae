package nats_test

// This file starts a NATS cluster in a drawn layout.

import (
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// Each account has one user. Tidal gets only the password of natsOwnAccount.
const (
	natsOwnAccount   = "shop"
	natsOtherAccount = "bank"
	natsPassword     = "password-of-nats"
)

// natsCanaryName is the name and the subject of the stream that tidal's canary may use.
const natsCanaryName = "CANARY"

// natsVersion is an installed version of nats-server.
type natsVersion struct {
	program string

	// hasOwnFaults is set if the version damages its replicas by itself, in the ways that mendOwnFaults repairs.
	hasOwnFaults bool

	// isRecent is set if the version names its leaf nodes, and stays healthy while applications create streams.
	isRecent bool
}

func oldestNATS(t *testing.T) natsVersion {
	t.Helper()
	return natsVersion{program: rig.Foreign(t, "nats-server-2.9"), hasOwnFaults: true}
}

func newestNATS(t *testing.T) natsVersion {
	t.Helper()
	return natsVersion{program: rig.Foreign(t, "nats-server"), isRecent: true}
}

// natsLayout describes a healthy cluster, in which all streams have three replicas, and its recipe.
type natsLayout struct {
	serverCount int

	// serversOfAccount has the ids of the three servers that hold an account's streams, such as "ace".
	serversOfAccount map[string]string

	// canaryFlag is the value of a --set. If it is empty, the recipe has the default canary.
	canaryFlag string

	// hasTLS makes the servers demand TLS and a certificate of their clients.
	hasTLS bool
}

func drawNATSLayout(random *rand.Rand) natsLayout {
	layout := drawNATSLayoutOfSize(random, damaged.DrawOneOf(random, 3, 5))
	layout.hasTLS = damaged.DrawOneOf(random, true, false)

	return layout
}

func drawNATSLayoutOfSize(random *rand.Rand, serverCount int) natsLayout {
	ids := "abcde"[:serverCount]

	return natsLayout{
		serverCount: serverCount,
		serversOfAccount: map[string]string{
			natsOwnAccount:   drawServerIDs(random, ids, 3),
			natsOtherAccount: drawServerIDs(random, ids, 3),
		},
		canaryFlag: damaged.DrawOneOf(random, "", "canary_stream="+natsCanaryName, "canary_subject="+natsCanaryName),
	}
}

// drawServerIDs returns some of the ids, each of which is one letter, in alphabetical order.
func drawServerIDs(random *rand.Rand, ids string, count int) string {
	drawn := damaged.ShuffledCopy(random, []byte(ids))[:count]
	slices.Sort(drawn)

	return string(drawn)
}

// damageableNATS is a running NATS cluster.
type damageableNATS struct {
	*foreign.Services

	version natsVersion
	layout  natsLayout
	setup   *damaged.OperatorSetup

	clientPort, routePort, monitorPort, leafPort string

	// accounts has the test's client of each account.
	accounts map[string]jetstream.JetStream

	// sturdyStreams have three replicas, and so have their consumers. Each write of the ledger goes to all of them.
	sturdyStreams []*natsStream

	// ledgerGate is locked for reading by each write of the ledger, so that a repair can hold all writes back.
	ledgerGate sync.RWMutex

	// neededServers are those that a quorum needs since the latest damage.
	neededServers []*foreign.Service

	// avoidedServer is damaged, but would still accept the test's clients. It is usually nil.
	avoidedServer atomic.Pointer[foreign.Service]

	// writesMetadata makes each write of the ledger also change a stream's settings, which needs a majority of all servers.
	writesMetadata atomic.Bool
}

func (v natsVersion) start(t *testing.T, layout natsLayout) *damageableNATS {
	t.Helper()

	ports := foreign.ReservePorts(t, 4)
	cluster := &damageableNATS{
		Services:    foreign.NewServices(t, layout.serverCount),
		version:     v,
		layout:      layout,
		clientPort:  ports[0],
		routePort:   ports[1],
		monitorPort: ports[2],
		leafPort:    ports[3],
		accounts:    map[string]jetstream.JetStream{},
	}

	for _, server := range cluster.All {
		cluster.configure(t, server, cluster.usualSettings(server))
		cluster.Launch(t, server, v.program, "--config", cluster.configPath(server))
	}

	// A server in lame duck mode would ignore a graceful stop.
	t.Cleanup(func() {
		for _, server := range cluster.All {
			server.Process().Kill()
		}
	})

	damaged.AwaitServers(t, cluster.CheckHealth)
	cluster.createSturdyStreams(t)
	cluster.createCanary(t)
	cluster.createBucket(t)
	cluster.watchBucket(t)

	cluster.setup = cluster.describeForOperator(t)
	return cluster
}

func natsUserOf(account string) string { return "user-of-" + account }

// natsServerName differs from the id in the recipe, as it may for an operator.
func natsServerName(server *foreign.Service) string { return "server-" + server.ID }

func (n *damageableNATS) configPath(server *foreign.Service) string {
	return filepath.Join(n.Dir, server.ID+".conf")
}

func (n *damageableNATS) routeAddress(server *foreign.Service) string {
	return net.JoinHostPort(server.Host, n.routePort)
}

// usualSettings returns the configuration of a server that is not damaged.
func (n *damageableNATS) usualSettings(server *foreign.Service) serverconfig.NATS {
	_, certificate, key := n.Files(server)
	leafTLS := serverconfig.NATSTLS{Files: harness.Files{Cert: certificate, Key: key}}

	settings := serverconfig.NATS{
		Name:           natsServerName(server),
		ClientAddress:  net.JoinHostPort(server.Host, n.clientPort),
		MonitorAddress: net.JoinHostPort(server.Host, n.monitorPort),
		RouteAddress:   n.routeAddress(server),
		StoreDir:       filepath.Join(n.Dir, server.ID),
		InJetStream:    []string{"max_memory_store: 256MB", "max_file_store: 1GB"},
		AtTop: []string{
			fmt.Sprintf("server_tags: [%s]", strings.Join(n.placementTags(server), ", ")),
			fmt.Sprintf("leafnodes { listen: %q, no_advertise: true, %s }", net.JoinHostPort(server.Host, n.leafPort), leafTLS.Block()),
			`lame_duck_grace_period: "20s"`,
			`lame_duck_duration: "30s"`,
			natsAccountsBlock(),
		},
	}
	for _, peer := range n.All {
		settings.Routes = append(settings.Routes, n.routeAddress(peer))
	}

	// These are other files than those for leaf nodes, which a damage replaces.
	if n.layout.hasTLS {
		settings.ClientTLS = serverconfig.NATSTLS{Files: harness.Certs(n.Certs).Node(server.ID), Further: []string{"timeout: 10"}}
	}

	return settings
}

func natsAccountsBlock() string {
	lines := []string{"accounts {"}
	for _, account := range []string{natsOwnAccount, natsOtherAccount} {
		user := fmt.Sprintf("{user: %q, password: %q}", natsUserOf(account), natsPassword)
		lines = append(lines, fmt.Sprintf("%s { jetstream: enabled, users: [%s] }", account, user))
	}

	return strings.Join(append(lines, "}"), "\n")
}

// configure writes the file that a server reads at its next start.
func (n *damageableNATS) configure(t *testing.T, server *foreign.Service, settings serverconfig.NATS) {
	t.Helper()
	foreign.WriteFile(t, n.configPath(server), settings.File(), 0o600)
}

// placementTags names each set of servers that includes this one, such as "ace". So a seed can decide where a stream lies.
func (n *damageableNATS) placementTags(server *foreign.Service) []string {
	sets := []string{""}
	for _, member := range n.All {
		for _, set := range slices.Clone(sets) {
			sets = append(sets, set+member.ID)
		}
	}

	return slices.DeleteFunc(sets, func(set string) bool { return !strings.Contains(set, server.ID) })
}

// serversWithIDs returns the servers of a set such as "ace".
func (n *damageableNATS) serversWithIDs(ids string) []*foreign.Service {
	return slices.DeleteFunc(slices.Clone(n.All), func(server *foreign.Service) bool { return !strings.Contains(ids, server.ID) })
}

// createSturdyStreams gives both accounts streams of the same names, which tidal must not confuse.
func (n *damageableNATS) createSturdyStreams(t *testing.T) {
	t.Helper()

	for _, account := range []string{natsOwnAccount, natsOtherAccount} {
		n.accounts[account] = n.connect(t, account)

		for _, kind := range sturdyStreamKinds {
			stream := n.createStream(t, kind, account, n.layout.serversOfAccount[account])
			n.sturdyStreams = append(n.sturdyStreams, stream)
		}
	}
}

func (n *damageableNATS) describeForOperator(t *testing.T) *damaged.OperatorSetup {
	t.Helper()

	setup := &damaged.OperatorSetup{
		Dir:         n.Dir,
		Profile:     "nats",
		ListedNodes: n.All,
		InitFlags:   []string{"--set", "port=" + n.clientPort, "--set", "monitor_port=" + n.monitorPort},
		Passwords:   []string{"NATS_USER=" + natsUserOf(natsOwnAccount), "NATS_PASSWORD=" + natsPassword},
		Supervisor:  damaged.NewSupervisor(t, n.All),

		ProbesIdleStops: true,
	}

	if n.layout.canaryFlag != "" {
		setup.InitFlags = append(setup.InitFlags, "--set", n.layout.canaryFlag)
	}

	if n.layout.hasTLS {
		setup.InitFlags = slices.Concat(setup.InitFlags, harness.Certs(n.Certs).Client("admin").Flags(), []string{"--set", "monitor_scheme=http"})
	}

	if n.version.hasOwnFaults {
		setup.MendServersOwnFault = n.mendOwnFaults
		setup.ThawLosesWrites = true
	}

	return setup
}

func (n *damageableNATS) OperatorSetup() *damaged.OperatorSetup { return n.setup }

func (n *damageableNATS) DangerousNodes() []*foreign.Service { return n.neededServers }
