package certs_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// postgresFunctions takes the folder of PostgreSQL's programs, and the ports of the servers a and b.
const postgresFunctions = `export HOME=$PWD
as() { if [ $(id -u) = 0 ]; then setpriv --reuid postgres --regid postgres --init-groups "$@"; else "$@"; fi; }
pg() { program=$1; shift; as %[1]s/$program "$@"; }
port() { if [ $1 = a ]; then echo %[2]s; else echo %[3]s; fi; }
at() { echo "host=127.0.0.1 port=$(port $1) user=postgres dbname=postgres sslmode=verify-full sslrootcert=$PWD/ca.pem"; }
start() { pg pg_ctl -D $1 -l $1.log -w -t 180 -o "-p $(port $1) -k $PWD -h 127.0.0.1 -c fsync=off -c ssl=on -c wal_keep_size=256" start || { cat $1.log; false; }; }
stop() { pg pg_ctl -D $1 -w -t 180 -m ${2:-fast} stop; }
sql() { pg psql "$(at $1)" -Atc "$2"; }
clone() { pg pg_basebackup -d "$(at $1)" -D $2 -R -c fast --no-sync; start $2; }
`

// dataDirectoryRecipe takes the folder of the servers, the signer, and their ports.
const dataDirectoryRecipe = `version = 1
[clusters.pg]
kind = "generic"
ca = "%[1]s/ca.pem"
quorum = 1
probe_limit = "1m"
ready = "grep -qE '^(ready|standby)' %[1]s/{node}/postmaster.pid"
incarnation = "head -1 %[1]s/{node}/postmaster.pid"
restart = "false"
nodes = { a.port = "%[3]s", b.port = "%[4]s" }
[clusters.pg.tls]
served = ["postgres://127.0.0.1:{port}"]
install = "sh"
dir = "%[1]s/{node}"
cert_files = ["server.crt"]
key_files = ["server.key"]
ca_files = []
reload = "kill -HUP $(head -1 %[1]s/{node}/postmaster.pid)"
sign = %[2]q
`

func TestPostgreSQLWithItsCertificateInTheDataDirectoryIsRebuiltAfterARenewal(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	programs := foreign.PostgresPrograms(t)
	c := foreign.NewServices(t, 1)
	dir := foreign.PatroniHome(t, c, c.All[0])
	ports := foreign.ReservePorts(t, 2)
	functions := fmt.Sprintf(postgresFunctions, programs, ports[0], ports[1])
	run := func(script string) { runScript(t, dir, functions+script) }
	t.Cleanup(func() { _ = rig.Run("sh", "-c", "cd "+dir+"\n"+functions+"stop a immediate; stop b immediate") })

	authority := newOpenSSLAuthority(t, "team").forOneDay()
	run("pg initdb -D a -U postgres -A trust --data-checksums --no-sync; install -m 644 " + authority.root + " ca.pem")
	authority.issue(t, dir+"/a/server.crt", dir+"/a/server.key", "pg", "127.0.0.2")
	run("chown --reference=. a/server.*; cp a/server.crt first.crt; start a; clone a b")

	recipe := filepath.Join(c.Dir, "config.toml")
	foreign.WriteFile(t, recipe, fmt.Sprintf(dataDirectoryRecipe, dir, authority.signer, ports[0], ports[1]), 0o600)
	renewal := exec.Command(rig.Binary(t), "certs", "renew", "--cluster", "pg", "--all")
	renewal.Env = append(renewal.Environ(), "TIDAL_CONFIG="+recipe)
	if output, err := renewal.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}

	// The user postgres removes the replica, as Patroni does, and takes a base backup.
	run(`if cmp -s first.crt a/server.crt; then false; fi
		stop b; as rm -r b; clone a b; sql b 'select 1'`)

	// After a failover the former primary has diverged, and is rewound.
	run(`pg pg_ctl -D b -w -t 180 promote; sql b 'create table kept (); checkpoint'; sql a 'create table lost ()'; stop a
		pg pg_rewind -D a --source-server "$(at b)" -R --no-sync; start a; sql a 'table kept'`)
}
