package pooler_test

// This file puts the machines together, and lays the routes from the applications to the primary.

import (
	"fmt"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/shelltext"
)

// laboratory is a Patroni cluster with the machines around it. The test's own clients run outside all of them.
type laboratory struct {
	room *machineRoom

	nodes               []*machine // They run Patroni and PostgreSQL.
	balancerMachine     *machine   // It runs HAProxy and etcd.
	firstPoolerMachine  *machine
	secondPoolerMachine *machine
	bastion             *machine // tidal runs with its address.

	haproxy *haproxy

	// lastRowNumber keeps the rows of all clients apart.
	lastRowNumber rowCounter
}

// newLaboratory starts Patroni and HAProxy, but no pooler.
func newLaboratory(t *testing.T) *laboratory {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	rig.Need(t, "patroni", "psql", "setpriv")

	const machineCount = 7
	room := newMachineRoom(t, machineCount)

	lab := &laboratory{
		room:                room,
		nodes:               []*machine{room.bootMachine(t, "a"), room.bootMachine(t, "b"), room.bootMachine(t, "c")},
		balancerMachine:     room.bootMachine(t, "balancer"),
		firstPoolerMachine:  room.bootMachine(t, "first-pooler"),
		secondPoolerMachine: room.bootMachine(t, "second-pooler"),
		bastion:             room.bootMachine(t, "bastion"),
	}

	lab.distributeCertificates(t)
	lab.startPatroni(t)
	lab.haproxy = lab.startHAProxy(t)
	lab.awaitHealthyCluster(t)

	return lab
}

func (l *laboratory) trustBundlePath() string { return l.room.path("certs/bundle.crt") }

// distributeCertificates gives each server of TLS the files bundle.crt, tls.crt and tls.key.
func (l *laboratory) distributeCertificates(t *testing.T) {
	t.Helper()
	servers := append([]*machine{l.firstPoolerMachine}, l.nodes...)

	var subjects []string
	for _, server := range servers {
		subjects = append(subjects, server.name+"="+server.host)
	}
	rig.GenerateCerts(t, l.room.path("certs"), "prod", subjects...)

	for _, server := range servers {
		issued := harness.Certs(l.room.path("certs")).Node(server.name)
		mustRun(t, "install", "-m", "600", "-o", "postgres", "-t", server.folder, issued.CA, issued.Cert, issued.Key)
	}
}

func (l *laboratory) startPoolersOfAllLayouts(t *testing.T) []*pooler {
	t.Helper()

	return []*pooler{l.startPoolerBeforeHAProxy(t), l.startPoolerBeforeVirtualAddress(t), l.startRewrittenPooler(t), l.startPoolerBeforeName(t)}
}

// startPoolerBeforeHAProxy starts a new PgBouncer with TLS on both sides, whose clients prepare their statements.
func (l *laboratory) startPoolerBeforeHAProxy(t *testing.T) *pooler {
	t.Helper()
	server := l.firstPoolerMachine

	return startPooler(t, poolerSetup{
		name:       "before-haproxy",
		machine:    server,
		port:       defaultPoolerPort,
		program:    newPgBouncer(t),
		targetHost: l.balancerMachine.host,
		targetPort: portOfPrimaryWithoutPooler,
		settings: []string{
			"max_prepared_statements = 100",
			"client_tls_sslmode = require",
			"client_tls_cert_file = " + server.path("tls.crt"),
			"client_tls_key_file = " + server.path("tls.key"),
			"server_tls_sslmode = verify-ca",
			"server_tls_ca_file = " + server.path("bundle.crt"),
		},
		clientsTrustBundle: l.trustBundlePath(),
		clientsPrepare:     true,
	})
}

// startPoolerBeforeVirtualAddress starts two processes of Debian's PgBouncer on one port. They know no application's
// password, and ask the server for it at each login.
func (l *laboratory) startPoolerBeforeVirtualAddress(t *testing.T) *pooler {
	t.Helper()

	return startPooler(t, poolerSetup{
		name:           "before-virtual-address",
		machine:        l.secondPoolerMachine,
		port:           defaultPoolerPort,
		program:        debianPgBouncer(t),
		targetHost:     l.startVirtualAddress(t),
		targetPort:     postgresPort,
		extraProcesses: 1,
		usesAuthQuery:  true,
	})
}

// startPoolerBeforeName starts a new PgBouncer whose target is a name in DNS. It opens connections all the time, so its
// cache always has the address of the present primary.
func (l *laboratory) startPoolerBeforeName(t *testing.T) *pooler {
	t.Helper()

	return startPooler(t, poolerSetup{
		name:       "before-name",
		machine:    l.firstPoolerMachine,
		port:       defaultPoolerPort + 1,
		program:    newPgBouncer(t),
		targetHost: l.startNameOfPrimary(t, l.firstPoolerMachine),
		targetPort: postgresPort,
		settings:   []string{"server_lifetime = 2"},
	})
}

// rewritingCallback takes the path of the pooler's list of databases, and the command that reloads the pooler. Patroni
// passes its action and the node's new role.
const rewritingCallback = `#!/bin/sh
set -e
[ "$2" = master ] || [ "$2" = primary ] || exit 0
sed -i "s/host=[^ ]*/host=$(cat /run/machine/host)/" %s
exec %s
`

// startRewrittenPooler starts Debian's PgBouncer with a wildcard database, whose target Patroni's callback rewrites.
func (l *laboratory) startRewrittenPooler(t *testing.T) *pooler {
	t.Helper()

	rewritten := startPooler(t, poolerSetup{
		name:                "rewritten-by-callback",
		machine:             l.secondPoolerMachine,
		port:                defaultPoolerPort + 1,
		program:             debianPgBouncer(t),
		targetHost:          l.leader(t).host,
		targetPort:          postgresPort,
		hasWildcardDatabase: true,
	})

	// The callback runs as PgBouncer's own user, whom the console asks for no password.
	console := rewritten.processes[0].consoleAddress() + " user=pgbouncer"
	reload := shelltext.Join([]string{"psql", "--no-psqlrc", "--command", "RELOAD", console})
	callback := fmt.Sprintf(rewritingCallback, shelltext.Join([]string{rewritten.databasesPath()}), reload)
	foreign.WriteFile(t, l.callbackPath(), callback, 0o755)

	return rewritten
}
