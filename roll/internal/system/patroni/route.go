package patroni

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgpassfile"
)

// These values describe the login of the applications. Each has the default of its counterpart, such as pg_user.
const (
	valueClientDatabase = "client_database"
	valueClientUser     = "client_user"
	valueClientSSLMode  = "client_sslmode"
)

const (
	variableClientPassword = "TIDAL_CLIENT_PASSWORD" //nolint:gosec // This is the name of a variable.
	clientLoginHint        = "export " + variableClientPassword + " or use ~/.pgpass, and check the values client_user and client_database"
)

// routeStatement commits a write that needs no table, and that a replica refuses.
const routeStatement = `select pg_logical_emit_message(true, 'tidal-canary', 'route'::text)`

// routeQuery writes nothing, and a replica refuses it too.
const routeQuery = `select pg_current_wal_lsn()::text`

// TryRoute implements system.Routed.
func (c *cluster) TryRoute(ctx context.Context) error { return c.sendOnRoute(ctx, routeStatement) }

// TryRouteWithoutWrite implements system.RoutedByWrites.
func (c *cluster) TryRouteWithoutWrite(ctx context.Context) error {
	return c.sendOnRoute(ctx, routeQuery)
}

func (c *cluster) sendOnRoute(ctx context.Context, statement string) error {
	conn, err := c.client.connect(ctx, c.applicationServer())
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // The commit has been acknowledged, or has failed.

	_, err = lastValue(ctx, conn, statement)
	if err == nil {
		c.routeHasMetPrimary.Store(true)
		return nil
	}

	// The applications of a standby cluster can only read.
	if !c.routeHasMetPrimary.Load() && !conn.IsClosed() && c.isStandbyCluster(ctx, c.recipe.Nodes) {
		_, err = lastValue(ctx, conn, "select 1")
	}
	return err
}

// applicationServer returns the login of the applications.
func (c *cluster) applicationServer() databaseServer {
	values := c.recipe.Nodes[0].Values
	return databaseServer{
		host:     c.recipe.Route.Host,
		port:     c.recipe.Route.Port,
		user:     cmp.Or(values[valueClientUser], values["pg_user"]),
		database: cmp.Or(values[valueClientDatabase], values["pg_database"]),
		sslMode:  cmp.Or(values[valueClientSSLMode], values["pg_sslmode"]),

		isOfApplications: true,
	}
}

// applicationPassword returns the password for the result of applicationServer, or "". PGPASSWORD belongs to pg_user, so
// it is never sent in the name of another user.
func (c *client) applicationPassword(server databaseServer) string {
	password := c.recipe.Getenv(variableClientPassword)
	if server.user == c.recipe.Nodes[0].Values["pg_user"] {
		password = cmp.Or(password, c.recipe.Getenv("PGPASSWORD"))
	}
	if password != "" {
		return password
	}

	home, _ := os.UserHomeDir() // Without a home, there is no such file.
	passwords, err := pgpassfile.ReadPassfile(cmp.Or(c.recipe.Getenv("PGPASSFILE"), filepath.Join(home, ".pgpass")))
	if err != nil {
		return ""
	}
	return passwords.FindPassword(server.host, server.port, server.database, server.user)
}

// inTermsOfApplications makes the advice in the failure of a login name the values of the applications.
func inTermsOfApplications(err error) error {
	advice := strings.NewReplacer(ownLoginHint, clientLoginHint, "pg_sslmode", valueClientSSLMode)
	return errors.New(advice.Replace(err.Error()))
}
