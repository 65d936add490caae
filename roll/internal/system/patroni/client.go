package patroni

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/roll/internal/system"
)

// queries are the questions that tidal asks a single member.
type queries interface {
	// page returns a page of Patroni's REST API.
	page(ctx context.Context, url string) ([]byte, error)
	// row runs an SQL query that returns one value.
	row(ctx context.Context, server databaseServer, query string) ([]byte, error)
	// table runs a query, and returns its rows by the names of their columns.
	table(ctx context.Context, server databaseServer, query string) ([]map[string]string, error)
	// checkpoint makes a PostgreSQL write its changed pages, and waits for that.
	checkpoint(ctx context.Context, server databaseServer) error
	// offersTLS greets a PostgreSQL or a PgBouncer, which needs no login, and reports whether it would accept TLS.
	offersTLS(ctx context.Context, server databaseServer) (bool, error)
	// addressesOf returns the IP addresses of a host, or none if it cannot find them.
	addressesOf(ctx context.Context, host string) []string
}

// databaseServer says how to reach the PostgreSQL of a member.
type databaseServer struct {
	host, port, user, database, sslMode string
	// application is nil unless the login is that of an application, which has credentials of its own.
	application *system.Login
	// isPooler is set for the PgBouncer of a node.
	isPooler bool
}

func databaseServerOf(node system.Node) databaseServer {
	return databaseServer{
		host:     cmp.Or(node.Values["host"], parseURL(node.Values["url"]).Hostname()),
		port:     node.Values["pg_port"],
		user:     node.Values["pg_user"],
		database: node.Values["pg_database"],
		sslMode:  node.Values["pg_sslmode"],
	}
}

// client implements queries for real members, with the credentials that curl and psql would use.
type client struct{ recipe system.Recipe }

func (c *client) page(ctx context.Context, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	return system.Get(ctx, c.recipe.HTTP, url)
}

func (c *client) addressesOf(ctx context.Context, host string) []string {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	addresses, _ := net.DefaultResolver.LookupHost(ctx, host) // The member can still be found by its name.
	return addresses
}

func (c *client) offersTLS(ctx context.Context, server databaseServer) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(server.host, server.port))
	if err != nil {
		return false, system.PlainCause(ctx, err)
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) // This ends a read that hangs, and also runs on return.

	// This is the SSLRequest of PostgreSQL's protocol: its length, and the numbers 1234 and 5679.
	if _, err = conn.Write([]byte{0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f}); err != nil {
		return false, system.PlainCause(ctx, err)
	}
	var answer [1]byte
	if _, err = conn.Read(answer[:]); err != nil {
		return false, system.PlainCause(ctx, err)
	}
	return answer[0] == 'S', nil
}

// switchoverRequest is the body of POST /switchover.
type switchoverRequest struct {
	Leader      string `json:"leader"`
	Candidate   string `json:"candidate,omitempty"`
	ScheduledAt string `json:"scheduled_at,omitempty"`
}

// postSwitchover sends the request to the API at url. Patroni answers once the leader lock has moved.
func (c *client) postSwitchover(ctx context.Context, url string, switchover switchoverRequest) error {
	body, err := json.Marshal(switchover)
	if err != nil {
		return err
	}
	return c.sendOrder(ctx, http.MethodPost, url+"/switchover", body)
}

// sendOrder sends a request that needs the credentials for Patroni's API.
func (c *client) sendOrder(ctx context.Context, method, url string, body []byte) error {
	request, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if login := c.recipe.Getenv("PATRONI_AUTH"); login != "" {
		user, password, _ := strings.Cut(login, ":")
		request.SetBasicAuth(user, password)
	}

	_, err = system.Send(c.recipe.HTTP, request)
	return err
}

func (c *client) row(ctx context.Context, server databaseServer, query string) ([]byte, error) {
	return c.rowWithin(ctx, c.recipe.Timeout, server, query)
}

func (c *client) checkpoint(ctx context.Context, server databaseServer) error {
	_, err := c.rowWithin(ctx, time.Minute, server, "checkpoint; select 1")
	return err
}

func (c *client) rowWithin(ctx context.Context, limit time.Duration, server databaseServer, query string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := c.connect(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // The answer has arrived.
	value, err := lastValue(ctx, conn, query)

	// PgBouncer would keep its connection to the server for minutes, where it takes a place and blocks DROP DATABASE. It
	// closes one whose client leaves within a transaction.
	if err == nil && server.isPooler {
		_, _ = conn.Exec(ctx, "begin").ReadAll() // A pool of statements refuses that, and closes the connection too.
	}
	return value, err
}

func (c *client) table(ctx context.Context, server databaseServer, query string) ([]map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	conn, err := c.connect(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // The answer has arrived.

	results, err := conn.Exec(ctx, query).ReadAll()
	if err != nil {
		return nil, explain(ctx, err)
	}

	var rows []map[string]string
	for _, result := range results {
		for _, values := range result.Rows {
			row := map[string]string{}
			for i, column := range result.FieldDescriptions[:min(len(values), len(result.FieldDescriptions))] {
				row[column.Name] = string(values[i])
			}
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// lastValue runs statements in one transaction, and returns the single value that the last one selects.
func lastValue(ctx context.Context, conn *pgconn.PgConn, statements string) ([]byte, error) {
	results, err := conn.Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, explain(ctx, err)
	}
	if len(results) == 0 {
		return nil, errors.New("PostgreSQL has returned no result")
	}
	rows := results[len(results)-1].Rows
	if len(rows) != 1 || len(rows[0]) != 1 {
		return nil, fmt.Errorf("PostgreSQL has returned %d rows instead of one value", len(rows))
	}
	return rows[0][0], nil
}

// connect logs in to a server.
func (c *client) connect(ctx context.Context, server databaseServer) (*pgconn.PgConn, error) {
	config, err := c.connectionConfig(server)
	if err != nil {
		return nil, err
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil && server.application != nil {
		return nil, inTermsOfApplications(explain(ctx, err))
	}
	if err != nil {
		return nil, explain(ctx, err)
	}
	return conn, nil
}

// connectionConfig returns the settings for a login. The password, and any TLS setting that the recipe
// lacks, come from libpq's variables and files, such as PGPASSWORD and ~/.pgpass.
func (c *client) connectionConfig(server databaseServer) (*pgconn.Config, error) {
	sslMode := server.sslMode
	if sslMode == "" && c.recipe.CA != "" {
		sslMode = "verify-full"
	}
	cert, key := c.recipe.Cert, c.recipe.Key
	if server.application != nil && server.application.Cert != "" {
		cert, key = server.application.Cert, server.application.Key
	}

	settings := [][2]string{
		{"host", server.host},
		{"port", server.port},
		{"user", server.user},
		{"dbname", server.database},
		{"sslmode", sslMode},
		{"sslrootcert", c.recipe.CA},
		{"sslcert", cert},
		{"sslkey", key},
		{"target_session_attrs", "any"},
	}
	escape := strings.NewReplacer(`\`, `\\`, `'`, `\'`)
	var text strings.Builder
	for _, pair := range settings {
		if pair[1] != "" {
			fmt.Fprintf(&text, "%s='%s' ", pair[0], escape.Replace(pair[1]))
		}
	}

	config, err := pgconn.ParseConfig(text.String())
	if err != nil {
		return nil, fmt.Errorf("read the settings for PostgreSQL: %w", err)
	}
	// PGOPTIONS could make the session behave unlike that of a client, so it is dropped.
	config.RuntimeParams = map[string]string{"application_name": "tidal"}
	if server.application != nil {
		config.Password = c.applicationPassword(server)
	}
	return config, nil
}

// deniedError says that PostgreSQL works, but refuses the login of tidal's user or lacks a grant for it.
type deniedError struct{ message string }

// Error implements error.
func (e *deniedError) Error() string { return e.message }

func isDenied(err error) bool {
	_, isIt := errors.AsType[*deniedError](err)
	return isIt
}

// withRight adds the right that a query needs to its denial. right is empty if any user may run the query.
func withRight(err error, right string) error {
	if right == "" || !isDenied(err) {
		return err
	}
	return fmt.Errorf("that needs a superuser or %s: %w", right, err)
}

const ownLoginHint = "export PGPASSWORD or use ~/.pgpass, and check the values pg_user and pg_database"

// explain shortens an error of PostgreSQL or of its connection, and adds the usual remedy for a refused login.
func explain(ctx context.Context, err error) error {
	const (
		classInvalidAuthorization = "28"
		insufficientPrivilege     = "42501"
		refusedTLS                = "server refused TLS connection"
	)
	answer, isAnswer := errors.AsType[*pgconn.PgError](err)
	isRefusedByPooler := isAnswer && strings.Contains(answer.Message, "authentication failed") // PgBouncer has one code for all errors.
	switch {
	case isRefusedByPooler, isAnswer && strings.HasPrefix(answer.Code, classInvalidAuthorization):
		return &deniedError{message: answer.Message + "; " + ownLoginHint}
	case isAnswer && answer.Code == insufficientPrivilege:
		return &deniedError{message: answer.Message}
	case isAnswer:
		return errors.New(answer.Message)
	case strings.Contains(err.Error(), "relies on legacy Common Name"): // x509.HostnameError has no field for this case.
		return errors.New("set the value pg_sslmode to verify-ca, because its certificate has only a common name")
	case strings.HasSuffix(err.Error(), refusedTLS): // With sslmode prefer, an attempt without TLS follows, and has the cause.
		return errors.New("it has no TLS; if that is intended, set the value pg_sslmode to disable")
	}
	return system.PlainCause(ctx, err)
}
