package patroni_test

// This file starts a Patroni cluster in a drawn layout.

import (
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	patroniAPIUser      = "operator"
	patroniAPIPassword  = "password-of-the-api"
	superuserPassword   = "password-of-postgres"
	replicationPassword = "password-of-replicator"
	applicationUser     = "clerk"
	applicationPassword = "password-of-clerk"
)

// patroniTables creates the tables, and the application's user, who may use only the ledger. It does nothing a second time.
const patroniTables = `do $$ begin if to_regclass('ledger') is null then
	create table ledger (number bigint);
	create table report (number bigint);
	create table orders (id bigint primary key, note text);
	create publication ledger for table ledger, orders;
	create role ` + applicationUser + ` login password '` + applicationPassword + `';
	grant select, insert on ledger to ` + applicationUser + `;
end if; end $$`

// patroniVersion is an installed version of Patroni, with one of PostgreSQL.
type patroniVersion struct {
	program          string
	postgresPrograms string // This is the folder of initdb and postgres.
	hasQuorumMode    bool
}

// oldestPatroni returns the packages of this machine. Debian 12 has Patroni 3.0.2 and PostgreSQL 15.
func oldestPatroni(t *testing.T) patroniVersion {
	t.Helper()

	folders, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(folders) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}

	// The manual names this version as the oldest that is tested. The runner reports a skip, and counts it as no pass.
	const oldestVersion = "patroni 3.0.2"
	program := foreign.Tool(t, "patroni")
	version, err := exec.CommandContext(t.Context(), program, "--version").Output()
	if err != nil || strings.TrimSpace(string(version)) != oldestVersion {
		t.Skipf("needs %s, as Debian 12 has it, and this machine has %q: %v", oldestVersion, version, err)
	}

	return patroniVersion{program: program, postgresPrograms: folders[0]}
}

func newestPatroni(t *testing.T) patroniVersion {
	t.Helper()

	return patroniVersion{
		program:          filepath.Join(rig.Foreign(t, "patroni-4"), "patroni"),
		postgresPrograms: rig.Foreign(t, "postgresql-18"),
		hasQuorumMode:    true,
	}
}

// replicationMode says which standbys a commit waits for.
type replicationMode string

const (
	asynchronousReplication replicationMode = "asynchronous"
	synchronousReplication  replicationMode = "synchronous_mode"
	strictReplication       replicationMode = "synchronous_mode_strict"
	quorumReplication       replicationMode = "quorum"
	manualReplication       replicationMode = "synchronous_standby_names"
)

// alwaysNeedsStandby reports whether commits hang without a standby. In the other modes, Patroni lets them go on.
func (m replicationMode) alwaysNeedsStandby() bool {
	return m == strictReplication || m == manualReplication
}

// thirdNodeKind says what a cluster has besides the two ordinary nodes a and b.
type thirdNodeKind string

const (
	noThirdNode        thirdNodeKind = "none"
	ordinaryThirdNode  thirdNodeKind = "ordinary"
	delayedThirdNode   thirdNodeKind = "delayed"
	cascadingThirdNode thirdNodeKind = "cascading"
)

// patroniLayout describes a healthy cluster.
type patroniLayout struct {
	replication    replicationMode
	thirdNode      thirdNodeKind
	hasPasswords   bool
	hasPostgresTLS bool
	hasAPITLS      bool // It needs hasPostgresTLS.
	hasDependants  bool // These are a logical subscriber and an archive of the log.
}

// canSpareNode reports whether commits go on while one node restarts.
func (l patroniLayout) canSpareNode() bool {
	return !l.replication.alwaysNeedsStandby() || l.thirdNode != noThirdNode
}

func (v patroniVersion) drawLayout(random *rand.Rand) patroniLayout {
	modes := []replicationMode{asynchronousReplication, asynchronousReplication, synchronousReplication, strictReplication, manualReplication}
	if v.hasQuorumMode {
		modes = append(modes, quorumReplication)
	}
	mode := damaged.DrawOneOf(random, modes...)

	// A delayed or cascading replica is no second standby for commits, so the second rule would say nothing about it.
	thirdNodes := []thirdNodeKind{noThirdNode, ordinaryThirdNode, ordinaryThirdNode}
	if !mode.alwaysNeedsStandby() {
		thirdNodes = append(thirdNodes, delayedThirdNode, cascadingThirdNode)
	}

	layout := patroniLayout{
		replication:    mode,
		thirdNode:      damaged.DrawOneOf(random, thirdNodes...),
		hasPasswords:   damaged.DrawOneOf(random, true, false),
		hasPostgresTLS: damaged.DrawOneOf(random, true, true, false),
	}
	layout.hasAPITLS = layout.hasPostgresTLS && damaged.DrawOneOf(random, true, false)

	hasOnlyOrdinaryNodes := layout.thirdNode == noThirdNode || layout.thirdNode == ordinaryThirdNode
	layout.hasDependants = hasOnlyOrdinaryNodes && layout.canSpareNode() && damaged.DrawOneOf(random, true, false)

	return layout
}

// damageablePatroni is a running Patroni cluster.
type damageablePatroni struct {
	*foreign.Services

	version patroniVersion
	layout  patroniLayout
	setup   *damaged.OperatorSetup

	apiPort, postgresPort string
	storeAddress          string // This is the address of the etcd in which Patroni keeps its state.

	// lastPrimary is the node that the test's client tries first. It is nil at the start.
	lastPrimary atomic.Pointer[foreign.Service]

	// isDamaged is set until the repair. Meanwhile only the primary must have every write.
	isDamaged bool
	// subscriber is nil unless the layout has dependants.
	subscriber          *foreign.Service
	startsAtLastRestore int
}

func (v patroniVersion) start(t *testing.T, layout patroniLayout) *damageablePatroni {
	t.Helper()

	storeAddress := foreign.StartPatroniStore(t)

	nodeCount := 3
	if layout.thirdNode == noThirdNode {
		nodeCount = 2
	}

	ports := foreign.ReservePorts(t, 2)
	cluster := &damageablePatroni{
		Services:     foreign.NewServices(t, nodeCount),
		version:      v,
		layout:       layout,
		apiPort:      ports[0],
		postgresPort: ports[1],
		storeAddress: storeAddress,
	}

	if layout.hasDependants {
		cluster.prepareArchive(t)
	}

	// The first node starts alone, so that every run begins with the same leader.
	cluster.launchNode(t, cluster.All[0])
	cluster.awaitStatement(t, patroniTables)

	for _, node := range cluster.All[1:] {
		// Every replica copies the primary. If a cascading one did so before its source, it could need a part of the log that
		// the source never gets, and would wait for ever.
		if cluster.isCascading(node) {
			cluster.awaitStreaming(t, cluster.All[1])
		}

		cluster.launchNode(t, node)
	}
	if layout.hasDependants {
		cluster.startDependants(t)
	}

	cluster.setup = cluster.describeForOperator(t)
	return cluster
}

func (p *damageablePatroni) launchNode(t *testing.T, node *foreign.Service) {
	t.Helper()

	home := foreign.PatroniHome(t, p.Services, node)
	p.needReadablePrograms(t, node)

	p.LaunchPatroni(t, node, p.version.program, p.nodeSettings(node, home))

	// A graceful stop would take long, and a paused Patroni would leave its PostgreSQL running.
	t.Cleanup(func() { p.crash(node) })
}

func (p *damageablePatroni) awaitStreaming(t *testing.T, replica *foreign.Service) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		return p.checkCondition(replica, "exists (select from pg_stat_wal_receiver where status = 'streaming')")
	})
}

// needReadablePrograms skips the test if PostgreSQL's user cannot enter the checkout, as in the home of root.
func (p *damageablePatroni) needReadablePrograms(t *testing.T, node *foreign.Service) {
	t.Helper()

	command := exec.Command(filepath.Join(p.version.postgresPrograms, "postgres"), "--version")
	command.Dir = p.Dir
	command.SysProcAttr = &syscall.SysProcAttr{Credential: node.User}

	if err := command.Run(); err != nil {
		t.Skipf("needs programs that the user postgres may run: %v", err)
	}
}

// crash ends Patroni and PostgreSQL of a node at once, so that neither says goodbye.
func (p *damageablePatroni) crash(node *foreign.Service) {
	node.Process().Kill()
	p.signalPostgreSQL(node, syscall.SIGQUIT)
}

func (p *damageablePatroni) signalPostgreSQL(node *foreign.Service, signal syscall.Signal) {
	pidFile, err := os.ReadFile(filepath.Join(p.Dir, node.ID, "data", "postmaster.pid"))
	if err != nil {
		return // PostgreSQL does not run.
	}

	firstLine, _, _ := strings.Cut(string(pidFile), "\n")
	pid, err := strconv.Atoi(firstLine)
	if err == nil && pid > 1 {
		_ = syscall.Kill(pid, signal) // PostgreSQL may have exited meanwhile.
	}
}

func (p *damageablePatroni) nodeSettings(node *foreign.Service, home string) serverconfig.Patroni {
	settings := serverconfig.Patroni{
		Scope:           "damaged",
		Name:            node.ID,
		Home:            home,
		Programs:        p.version.postgresPrograms,
		Store:           serverconfig.Section{"host": p.storeAddress},
		APIAddress:      net.JoinHostPort(node.Host, p.apiPort),
		PostgresAddress: net.JoinHostPort(node.Host, p.postgresPort),
		HostRules:       p.hostRules(),
		Superuser:       serverconfig.Section{"username": "postgres", "password": superuserPassword},
		Replicator:      serverconfig.Section{"username": "replicator", "password": replicationPassword},
		Shared:          p.sharedSettings(),
		InPostgres:      serverconfig.Section{"basebackup": []any{serverconfig.Section{"checkpoint": "fast"}, "no-sync"}},
		AtTop:           serverconfig.Section{"tags": serverconfig.Section{}},
	}

	if p.layout.hasPasswords {
		settings.InAPI = serverconfig.Section{"authentication": serverconfig.Section{"username": patroniAPIUser, "password": patroniAPIPassword}}
	}

	files := foreign.FilesInPatroniHome(home)
	if p.layout.hasAPITLS {
		settings.APITLS = files
	}
	if p.layout.hasPostgresTLS {
		settings.PostgresTLS = harness.Files{Cert: files.Cert, Key: files.Key}
	}

	if p.isDelayed(node) {
		settings.AtTop["tags"] = serverconfig.Section{"nofailover": true, "nosync": true}
		settings.InPostgres["recovery_conf"] = serverconfig.Section{"recovery_min_apply_delay": "1h"}
	}
	if p.isCascading(node) {
		settings.AtTop["tags"] = serverconfig.Section{"replicatefrom": p.All[1].ID}
	}

	return settings
}

func (p *damageablePatroni) hostRules() []string {
	connectionType := "host"
	if p.layout.hasPostgresTLS {
		connectionType = "hostssl"
	}

	superuserMethod := "trust"
	if p.layout.hasPasswords {
		superuserMethod = "scram-sha-256"
	}

	return []string{
		connectionType + " all postgres 127.0.0.0/8 " + superuserMethod,
		connectionType + " postgres " + applicationUser + " 127.0.0.0/8 scram-sha-256",
		connectionType + " replication replicator 127.0.0.0/8 scram-sha-256",
	}
}

// sharedSettings returns the settings that Patroni keeps in its store. Their times are short, so that repairs are quick.
func (p *damageablePatroni) sharedSettings() serverconfig.Section {
	parameters := serverconfig.Section{
		"fsync":                       "off",
		"shared_buffers":              "16MB",
		"wal_retrieve_retry_interval": "500ms",
		"max_standby_streaming_delay": "-1", // This lets a query hold the replay back.
	}

	shared := serverconfig.Section{
		"ttl":           20,
		"loop_wait":     1,
		"retry_timeout": 8,
		"postgresql":    serverconfig.Section{"use_pg_rewind": true, "parameters": parameters},
	}

	if p.layout.hasDependants {
		parameters["wal_level"] = "logical"
		parameters["archive_mode"] = "on"
		parameters["archive_command"] = p.archiveCommand()
	}

	switch p.layout.replication {
	case asynchronousReplication:
	case synchronousReplication:
		shared["synchronous_mode"] = true
	case strictReplication:
		shared["synchronous_mode"] = true
		shared["synchronous_mode_strict"] = true
	case quorumReplication:
		shared["synchronous_mode"] = "quorum"
	case manualReplication:
		parameters["synchronous_standby_names"] = "ANY 1 (a, b, c)"
	}

	return shared
}

func (p *damageablePatroni) isDelayed(node *foreign.Service) bool {
	return p.layout.thirdNode == delayedThirdNode && node == p.All[2]
}

func (p *damageablePatroni) isCascading(node *foreign.Service) bool {
	return p.layout.thirdNode == cascadingThirdNode && node == p.All[2]
}

func (p *damageablePatroni) describeForOperator(t *testing.T) *damaged.OperatorSetup {
	t.Helper()

	setup := &damaged.OperatorSetup{
		Dir:            p.Dir,
		Profile:        "patroni",
		ListedNodes:    p.All,
		InitFlags:      []string{"--set", "port=" + p.apiPort, "--set", "pg_port=" + p.postgresPort},
		Supervisor:     damaged.NewSupervisor(t, p.All),
		NeedsEveryNode: !p.layout.canSpareNode(),
	}

	if p.layout.thirdNode == delayedThirdNode {
		setup.DelayedNode = p.All[2]
	}

	if p.layout.hasPostgresTLS {
		setup.InitFlags = append(setup.InitFlags, "--ca", filepath.Join(p.Certs, "bundle.crt"))
	}
	if p.layout.hasPostgresTLS && !p.layout.hasAPITLS {
		setup.InitFlags = append(setup.InitFlags, "--set", "scheme=http")
	}

	if p.layout.hasPasswords {
		setup.Passwords = []string{"PATRONI_AUTH=" + patroniAPIUser + ":" + patroniAPIPassword, "PGPASSWORD=" + superuserPassword}
	}

	return setup
}

func (p *damageablePatroni) OperatorSetup() *damaged.OperatorSetup { return p.setup }
