package patroni

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgpassfile"

	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// These values describe the login of the applications. Each has the default of its counterpart, such as pg_user.
const (
	valueClientDatabase = "client_database"
	valueClientSSLMode  = "client_sslmode"
)

const clientLoginHint = "export " + systems.VariableClientPassword + " or use ~/.pgpass, and check the values client_user and client_database"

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

// applicationServer returns the login on the applications' route, which is the first that the recipe names.
func (c *cluster) applicationServer() databaseServer {
	first := c.recipe.Nodes[0]
	route := databaseServerOf(first)
	route.host, route.port = c.recipe.Route.Host, c.recipe.Route.Port
	route.database = cmp.Or(first.Values[valueClientDatabase], route.database)

	logins := append(c.recipe.Logins(), system.Login{Password: c.recipe.Getenv(systems.VariableClientPassword)})
	return c.asApplication(route, logins[0])
}

// asApplication replaces tidal's own login at a server by that of an application.
func (c *cluster) asApplication(server databaseServer, login system.Login) databaseServer {
	server.user = cmp.Or(login.User, server.user)
	server.sslMode = cmp.Or(c.recipe.Nodes[0].Values[valueClientSSLMode], server.sslMode)
	server.application = &login
	return server
}

// applicationPassword returns the password for a result of asApplication, or "". PGPASSWORD belongs to pg_user, so it is
// never sent in the name of another user.
func (c *client) applicationPassword(server databaseServer) string {
	password := server.application.Password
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
