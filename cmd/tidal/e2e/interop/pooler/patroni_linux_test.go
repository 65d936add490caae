package pooler_test

// This file runs Patroni on the three nodes, and asks it and PostgreSQL for their state.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	patroniPort  = 8008
	postgresPort = 5432
	etcdPort     = 2379

	superuserPassword   = "password-of-postgres"
	applicationDatabase = "shop"
	applicationUser     = "clerk"
	applicationPassword = "password-of-clerk"

	// The poolers with auth_query look up passwords as this user.
	lookupUser     = "doorman"
	lookupPassword = "password-of-doorman"
)

// clusterPatience is the time in which a cluster must become healthy, also on a busy machine.
const clusterPatience = 2 * time.Minute

// callbackPath returns the script that Patroni calls when a node changes its role. At first it does nothing.
func (l *laboratory) callbackPath() string { return l.room.path("on-role-change") }

func (l *laboratory) startPatroni(t *testing.T) {
	t.Helper()

	store := serverconfig.Etcd{
		Name:      "store",
		Data:      l.balancerMachine.path("etcd"),
		ClientURL: "http://" + l.balancerMachine.address(etcdPort),
		PeerURL:   "http://" + l.balancerMachine.address(etcdPort+1),
	}
	l.balancerMachine.startService(t, "etcd", slices.Concat([]string{rig.Foreign(t, "etcd"), "--unsafe-no-fsync"}, store.Args())...)
	l.balancerMachine.awaitPort(t, etcdPort)

	foreign.WriteFile(t, l.callbackPath(), "#!/bin/sh\n", 0o755)
	for _, node := range l.nodes {
		l.startPatroniOn(t, node)
	}

	l.createApplicationDatabase(t)
}

func (l *laboratory) startPatroniOn(t *testing.T, node *machine) {
	t.Helper()

	programFolders, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // The pattern is valid.
	if len(programFolders) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}

	foreign.WriteFile(t, node.path("patroni.yml"), l.patroniSettings(node, programFolders[0]).File(t), 0o644)
	foreign.WriteFile(t, node.path("host"), node.host, 0o644)

	node.startService(t, "patroni", asPostgres("env", "HOME="+node.folder, foreign.Tool(t, "patroni"), node.path("patroni.yml"))...)
}

func (l *laboratory) patroniSettings(node *machine, postgresPrograms string) serverconfig.Patroni {
	sharedParameters := serverconfig.Section{"max_connections": 150, "shared_buffers": "16MB", "fsync": "off", "wal_retrieve_retry_interval": "500ms"}

	return serverconfig.Patroni{
		Scope:           "prod",
		Name:            node.name,
		Home:            node.folder,
		Programs:        postgresPrograms,
		Store:           serverconfig.Section{"host": l.balancerMachine.address(etcdPort)},
		APIAddress:      node.address(patroniPort),
		PostgresAddress: node.address(postgresPort),
		PostgresTLS:     harness.Files{Cert: node.path("tls.crt"), Key: node.path("tls.key")},
		Superuser:       serverconfig.Section{"username": "postgres", "password": superuserPassword},
		Replicator:      serverconfig.Section{"username": "replicator", "password": "password-of-replicator"},
		Shared:          serverconfig.Section{"loop_wait": 2, "postgresql": serverconfig.Section{"parameters": sharedParameters}},
		AtTop:           serverconfig.Section{"watchdog": serverconfig.Section{"mode": "off"}},
		HostRules: []string{
			"hostnossl all all " + l.balancerMachine.host + "/32 reject", // Whoever comes through HAProxy must use TLS.
			"host all all all scram-sha-256",
			"host replication replicator all scram-sha-256",
		},
		InPostgres: serverconfig.Section{
			"listen":     fmt.Sprintf("0.0.0.0:%d", postgresPort),
			"basebackup": []any{serverconfig.Section{"checkpoint": "fast"}, "no-sync"},
			"callbacks":  serverconfig.Section{"on_role_change": l.callbackPath()},
		},
	}
}

func (l *laboratory) createApplicationDatabase(t *testing.T) {
	t.Helper()
	leader := l.leader(t)

	connection := connectAsSuperuser(t, leader, "postgres")
	mustQuery(t, connection, "create role "+applicationUser+" login password '"+applicationPassword+"'")
	mustQuery(t, connection, "create role "+lookupUser+" login superuser password '"+lookupPassword+"'")
	mustQuery(t, connection, "create database "+applicationDatabase)

	connection = connectAsSuperuser(t, leader, applicationDatabase)
	mustQuery(t, connection, "create table ledger (number bigint primary key)")
	mustQuery(t, connection, "grant select, insert on ledger to "+applicationUser)
}

// patroniStatus is a part of the answer of Patroni's API.
type patroniStatus struct {
	Replication []struct {
		State string `json:"state"`
	} `json:"replication"`
}

// askPatroni calls one of Patroni's health checks, and fails unless that passes.
func askPatroni(node *machine, check string) (patroniStatus, error) {
	client := http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

	response, err := client.Get("http://" + node.address(patroniPort) + check)
	if err != nil {
		return patroniStatus{}, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return patroniStatus{}, fmt.Errorf("%s of node %s answers %s", check, node.name, response.Status)
	}

	var status patroniStatus
	err = json.NewDecoder(response.Body).Decode(&status)

	return status, err
}

// awaitSlowly is like rig.Eventually, for a condition whose check costs the servers much CPU time.
func awaitSlowly(t *testing.T, check func() error) {
	t.Helper()

	if err := harness.Poll(t.Context(), clusterPatience, 300*time.Millisecond, check); err != nil {
		t.Fatal(err)
	}
}

// leader waits until a node is the primary, and returns it.
func (l *laboratory) leader(t *testing.T) *machine {
	t.Helper()

	var leader *machine
	awaitSlowly(t, func() error {
		for _, node := range l.nodes {
			if _, err := askPatroni(node, "/primary"); err == nil {
				leader = node
				return nil
			}
		}

		return errors.New("no node is the primary")
	})

	return leader
}

func (l *laboratory) replicas(t *testing.T) []*machine {
	t.Helper()
	leader := l.leader(t)

	return slices.DeleteFunc(slices.Clone(l.nodes), func(node *machine) bool { return node == leader })
}

// awaitHealthyCluster waits until both replicas stream, and HAProxy knows the role of each node.
func (l *laboratory) awaitHealthyCluster(t *testing.T) {
	t.Helper()

	awaitSlowly(t, func() error {
		leader := l.leader(t)

		status, err := askPatroni(leader, "/primary")
		if err != nil {
			return err
		}

		streamingCount := 0
		for _, replica := range status.Replication {
			if replica.State == "streaming" {
				streamingCount++
			}
		}
		if streamingCount != len(l.nodes)-1 {
			return fmt.Errorf("%d replicas stream from node %s", streamingCount, leader.name)
		}

		return l.haproxy.checkFollows(leader)
	})
}

// delayedShutdown keeps a PostgreSQL from finishing its next shutdown, by freezing one of its processes.
type delayedShutdown struct {
	node      *machine
	frozenPID string
}

func delayShutdown(t *testing.T, node *machine) delayedShutdown {
	t.Helper()

	connection := connectAsSuperuser(t, node, "postgres")
	pid := mustQuery(t, connection, "select pg_backend_pid()")[0]
	node.signal(t, "STOP", pid)

	// A test that fails early must not leave the process frozen for the next one. Usually the process is gone by then.
	t.Cleanup(func() { _ = node.run("kill", "-s", "CONT", pid) })

	return delayedShutdown{node: node, frozenPID: pid}
}

func (d delayedShutdown) awaitBeginning(t *testing.T) {
	t.Helper()

	rig.Eventually(t, clusterPatience, func() error {
		if !strings.Contains(mustReadFile(t, d.node.path("data/postmaster.pid")), "stopping") {
			return fmt.Errorf("PostgreSQL on node %s does not shut down", d.node.name)
		}

		return nil
	})
}

func (d delayedShutdown) letFinish(t *testing.T) {
	t.Helper()

	d.node.signal(t, "CONT", d.frozenPID)
}

// connectAsSuperuser opens a connection that bypasses all poolers.
func connectAsSuperuser(t *testing.T, node *machine, database string) *pgconn.PgConn {
	t.Helper()

	return mustConnect(t, fmt.Sprintf("postgres://postgres:%s@%s/%s?sslmode=disable", superuserPassword, node.address(postgresPort), database))
}

// mustConnect opens a connection that is closed when the test ends.
func mustConnect(t *testing.T, url string) *pgconn.PgConn {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()

	connection, err := pgconn.Connect(ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = connection.Conn().Close() })

	return connection
}

// mustQuery runs one statement, and returns the first column of its rows.
func mustQuery(t *testing.T, connection *pgconn.PgConn, statement string) []string {
	t.Helper()

	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()

	results, err := connection.Exec(ctx, statement).ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", statement, err)
	}

	var values []string
	for _, row := range results[0].Rows {
		values = append(values, string(row[0]))
	}

	return values
}
