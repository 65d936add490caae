package patroni_test

// This file has the test's own requests to Patroni and PostgreSQL.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// postgresRequest is a request of the test to one node.
type postgresRequest func(ctx context.Context, connection *pgx.Conn) error

// callAPI sends a request to a node's Patroni. It returns the body, and fails unless the status is 200.
func (p *damageablePatroni) callAPI(node *foreign.Service, method, path, body string) (string, error) {
	scheme := "http://"
	if p.layout.hasAPITLS {
		scheme = "https://"
	}

	request, err := http.NewRequest(method, scheme+net.JoinHostPort(node.Host, p.apiPort)+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.SetBasicAuth(patroniAPIUser, patroniAPIPassword)

	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: p.TLS}, Timeout: damaged.RequestLimit}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("node %s answers %s with %s: %s", node.ID, path, response.Status, answer)
	}

	return string(answer), err
}

func (p *damageablePatroni) connect(ctx context.Context, node *foreign.Service) (*pgx.Conn, error) {
	return p.connectAs(ctx, node, "postgres", superuserPassword)
}

func (p *damageablePatroni) connectAs(ctx context.Context, node *foreign.Service, user, password string) (*pgx.Conn, error) {
	tlsMode := "disable"
	if p.layout.hasPostgresTLS {
		tlsMode = "require"
	}

	const format = "host=%s port=%s user=%s dbname=postgres password=%s sslmode=%s"
	return pgx.Connect(ctx, fmt.Sprintf(format, node.Host, p.postgresPort, user, password, tlsMode))
}

// askNode sends a request to a node's PostgreSQL, on a connection of its own.
func (p *damageablePatroni) askNode(node *foreign.Service, request postgresRequest) error {
	return p.askNodeAs(node, "postgres", superuserPassword, request)
}

func (p *damageablePatroni) askNodeAs(node *foreign.Service, user, password string, request postgresRequest) error {
	ctx, cancel := context.WithTimeout(context.Background(), damaged.RequestLimit)
	defer cancel()

	connection, err := p.connectAs(ctx, node, user, password)
	if err != nil {
		return fmt.Errorf("node %s: %w", node.ID, err)
	}
	defer connection.Close(ctx)

	if err = request(ctx, connection); err != nil {
		return fmt.Errorf("node %s: %w", node.ID, err)
	}

	return nil
}

// queryValue runs a query that has one row with one column, and stores that in result.
func (p *damageablePatroni) queryValue(node *foreign.Service, query string, result any) error {
	return p.askNode(node, func(ctx context.Context, connection *pgx.Conn) error {
		return connection.QueryRow(ctx, query).Scan(result)
	})
}

// checkCondition demands that an SQL expression is true on a node.
func (p *damageablePatroni) checkCondition(node *foreign.Service, condition string) error {
	var isTrue bool
	if err := p.queryValue(node, "select coalesce("+condition+", false)", &isTrue); err != nil {
		return err
	}

	if !isTrue {
		return fmt.Errorf("on node %s, this is false: %s", node.ID, condition)
	}

	return nil
}

// findPrimary returns the node whose PostgreSQL is not in recovery, as libpq does for target_session_attrs=primary.
func (p *damageablePatroni) findPrimary() (*foreign.Service, error) {
	var problems []error
	for _, node := range p.All {
		err := p.checkCondition(node, "not pg_is_in_recovery()")
		if err == nil {
			return node, nil
		}

		problems = append(problems, err)
	}

	return nil, fmt.Errorf("no node is the primary: %w", errors.Join(problems...))
}

func (p *damageablePatroni) awaitPrimary(t *testing.T) (primary *foreign.Service) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		var err error
		primary, err = p.findPrimary()
		return err
	})

	return primary
}

// execute runs statements on a node.
func (p *damageablePatroni) execute(node *foreign.Service, statements string) error {
	return p.askNode(node, func(ctx context.Context, connection *pgx.Conn) error {
		_, err := connection.Exec(ctx, statements)
		return err
	})
}

// awaitStatement runs statements of the set-up on the primary. Their commit waits for no standby, since none may be left.
func (p *damageablePatroni) awaitStatement(t *testing.T, statements string) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		primary, err := p.findPrimary()
		if err != nil {
			return err
		}

		return p.execute(primary, "set synchronous_commit = local; "+statements)
	})
}

// StoreNumber stays with one node until a write fails. A replica refuses the write, so that is safe.
func (p *damageablePatroni) StoreNumber(number int) error {
	primary := p.lastPrimary.Load()
	if primary == nil {
		var err error
		if primary, err = p.findPrimary(); err != nil {
			return err
		}
	}

	err := p.askNodeAs(primary, applicationUser, applicationPassword, func(ctx context.Context, connection *pgx.Conn) error {
		_, insertErr := connection.Exec(ctx, fmt.Sprintf("insert into ledger values (%d)", number))
		return insertErr
	})
	if err != nil {
		p.lastPrimary.Store(nil)
		return err
	}

	p.lastPrimary.Store(primary)
	return nil
}

func (p *damageablePatroni) StoredNumbers() ([]int, error) {
	primary, err := p.findPrimary()
	if err != nil {
		return nil, err
	}

	numbers, err := p.numbersOn(primary)
	if err != nil || p.isDamaged {
		return numbers, err
	}

	return p.keepNumbersOfAllCopies(primary, numbers)
}

// numbersOn reads the ledger as the application does.
func (p *damageablePatroni) numbersOn(node *foreign.Service) ([]int, error) {
	var numbers []int
	err := p.askNodeAs(node, applicationUser, applicationPassword, func(ctx context.Context, connection *pgx.Conn) error {
		return connection.QueryRow(ctx, "select array(select number from ledger)").Scan(&numbers)
	})

	return numbers, err
}

func (p *damageablePatroni) CheckHealth() error {
	primary, err := p.findPrimary()
	if err != nil {
		return err
	}

	for _, node := range p.All {
		if _, err = p.callAPI(node, http.MethodGet, "/health", ""); err != nil {
			return err
		}
	}

	var position string
	if err = p.queryValue(primary, "select pg_current_wal_flush_lsn()::text", &position); err != nil {
		return err
	}

	const streams = "exists (select from pg_stat_wal_receiver where status = 'streaming')"
	hasReplayed := "pg_last_wal_replay_lsn() >= '" + position + "'"
	for _, replica := range p.promptReplicas(primary) {
		if err = p.checkCondition(replica, streams+" and "+hasReplayed); err != nil {
			return err
		}
	}

	if p.layout.hasDependants {
		if err = p.checkDependantsAreHealthy(primary); err != nil {
			return err
		}
	}

	if p.layout.replication == asynchronousReplication {
		return nil
	}

	return p.checkCondition(primary, "exists (select from pg_stat_replication where sync_state in ('sync', 'quorum'))")
}

// promptReplicas returns the replicas without the delayed one. That one is healthy even if it does not stream: after a
// restart or a switchover, PostgreSQL connects only once it has replayed the log that it has.
func (p *damageablePatroni) promptReplicas(primary *foreign.Service) []*foreign.Service {
	var replicas []*foreign.Service
	for _, node := range p.All {
		if node != primary && !p.isDelayed(node) {
			replicas = append(replicas, node)
		}
	}

	return replicas
}

func (p *damageablePatroni) DangerousNodes() []*foreign.Service {
	primary, err := p.findPrimary()
	if err != nil {
		return nil
	}

	dangerous := []*foreign.Service{primary}
	if p.layout.hasDependants {
		return dangerous // All damages of such a cluster concern the stop of its leader.
	}

	for _, replica := range p.promptReplicas(primary) {
		const format = "exists (select from pg_stat_replication where application_name = '%s' and sync_state in ('sync', 'quorum'))"
		if p.checkCondition(primary, fmt.Sprintf(format, replica.ID)) == nil {
			dangerous = append(dangerous, replica)
		}
	}

	return dangerous
}
