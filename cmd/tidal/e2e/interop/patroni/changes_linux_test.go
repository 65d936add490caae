package patroni_test

import (
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestRollOfPatroniLoadsOnlyNamedChanges(t *testing.T) {
	c := site.StartPatroni(t)
	c.DescribeUnits(t)
	inHome := func(name string) func(*foreign.Service) string {
		return func(s *foreign.Service) string { return filepath.Join(c.Dir, s.ID, name) }
	}

	poolerPort := foreign.ReservePorts(t, 1)[0]
	for _, s := range c.All {
		file := inHome("pgbouncer.ini")(s)
		settings := "[pgbouncer]\nlisten_addr = " + s.Host + "\nlisten_port = " + poolerPort + "\nunix_socket_dir =\nauth_type = any\n[databases]\n"
		foreign.WriteFile(t, file, settings, 0o644)
		s.Pooler = &foreign.Service{ID: s.ID + "-pooler", Host: s.Host, User: s.User, Log: s.Log + ".pooler"}
		c.Launch(t, s.Pooler, rig.Foreign(t, "pgbouncer"), file)
	}

	c.CheckChanges(t, "patroni",
		site.Edit{File: inHome("data/postgresql.base.conf"), Line: "max_files_per_process = 900", Name: "max_files_per_process"},
		site.Edit{File: inHome("data/postgresql.base.conf"), Line: "archive_timeout = 1h", Name: "archive_timeout"},
		site.Edit{File: inHome("data/pg_ident.conf"), Line: "office alice shop", Name: "pg_ident.conf"},
		site.Edit{File: inHome("pgbouncer.ini"), Line: "billing = host=127.0.0.1 user=shop", Name: "databases.billing"},
		site.Edit{File: c.UnitFile, Line: "LimitNOFILE=100", Name: "LimitNOFILE"},
	)

	c.ReaderOfPage(t, "--cluster etcd", "--cluster patroni", "quota-backend-bytes", "max_files_per_process").FollowPage("systems/start.md", "Change a setting")
	c.ExpectNothingPending(t)
}
