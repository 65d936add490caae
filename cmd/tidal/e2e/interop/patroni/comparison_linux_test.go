package patroni_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestRollOfPatroniComparesSettingsLoginsAndPoolers(t *testing.T) {
	c := site.StartPatroni(t)
	postgresPort := strings.TrimPrefix(c.Flags[3], "pg_port=")
	poolerPort := foreign.ReservePorts(t, 1)[0]

	administrator := &site.PostgresWriter{Machines: c.Machines, Port: postgresPort}
	defer administrator.Close()
	rig.Eventually(t, time.Minute, administrator.Write)
	for _, statement := range []string{"create user shop", "create database orders"} {
		if err := administrator.Query(statement); err != nil {
			t.Fatal(err)
		}
	}

	for _, s := range c.All {
		home := filepath.Join(c.Dir, s.ID)
		files := foreign.FilesInPatroniHome(home)
		settings := fmt.Sprintf("[databases]\n* = host=%[1]s port=%[2]s\nbilling = host=%[1]s port=%[2]s dbname=orders\n", home, postgresPort) +
			fmt.Sprintf("[pgbouncer]\nlisten_addr = %s\nlisten_port = %s\nunix_socket_dir =\n", s.Host, poolerPort) +
			fmt.Sprintf("auth_type = trust\nauth_file = %s/users\nstats_users = postgres\n", home) +
			fmt.Sprintf("client_tls_sslmode = require\nclient_tls_cert_file = %s\nclient_tls_key_file = %s\n", files.Cert, files.Key) +
			"client_tls_ca_file = " + files.CA + "\n"
		foreign.WriteFile(t, filepath.Join(home, "users"), `"postgres" ""`+"\n"+`"shop" ""`+"\n", 0o644)
		foreign.WriteFile(t, filepath.Join(home, "pgbouncer.ini"), settings, 0o644)

		s.Pooler = &foreign.Service{ID: s.ID + "-pooler", Host: s.Host, User: s.User, Log: s.Log + ".pooler"}
		c.Launch(t, s.Pooler, rig.Foreign(t, "pgbouncer"), filepath.Join(home, "pgbouncer.ini"))
	}
	c.DescribeWithLogin(t, "patroni", "--set", "client_user=shop", "--set", "pgbouncer_port="+poolerPort)

	// Patroni's own pending parameter needs no flag.
	api := site.PatroniAuth + "@" + c.All[0].Host + ":" + strings.TrimPrefix(c.Flags[1], "port=")
	if err := c.HTTPS("PATCH", api+"/config", `{"postgresql": {"parameters": {"shared_buffers": "20MB", "max_connections": 110}}}`); err != nil {
		t.Fatal(err)
	}
	c.CheckBusyRollCompares(t, "databases and tablespaces in use", "databases of PgBouncer", "file systems of its folders", "max_connections")

	// Each start now edits the files, so that no plan sees the changes.
	const edit = `echo "work_mem = 5MB" >>"$0/data/postgresql.auto.conf"; sed -i 's/hostssl all all/hostssl all postgres/' "$0/patroni.yml"; exec "$@"`
	for _, s := range c.All {
		s.Argv = slices.Concat([]string{"sh", "-c", edit, filepath.Join(c.Dir, s.ID)}, s.Argv)
	}
	c.CheckRollPausesAtFirstNode(t, "work_mem", "the access of shop to the database orders (no pg_hba.conf entry")
}

func TestMinorUpgradeOfPostgreSQLPausesForNoSetting(t *testing.T) {
	formerPrograms := rig.Foreign(t, "postgresql-18.3")
	newest := newestPatroni(t)

	// A link stands in for the folder whose programs a package replaces.
	folder, err := os.MkdirTemp("", "tidal-postgres-") //nolint:usetesting // The user postgres cannot enter t.TempDir.
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(folder) })
	installed := filepath.Join(folder, "bin")
	if err = errors.Join(os.Chmod(folder, 0o755), os.Symlink(formerPrograms, installed)); err != nil {
		t.Fatal(err)
	}

	c := site.StartPatroniWith(t, newest.program, installed)
	c.DescribeWithLogin(t, "patroni", "--set", "client_user=postgres")

	if err = errors.Join(os.Remove(installed), os.Symlink(newest.postgresPrograms, installed)); err != nil {
		t.Fatal(err)
	}
	c.CheckBusyUpgradeToInstalled(t, filepath.Join(newest.postgresPrograms, "postgres"), "settings")
}
