package certs_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// teamLifetimeSeconds leaves a renewal the last 50 s of each certificate.
const teamLifetimeSeconds = 150

// The two systems run beside each other, but beside no other test. On a saturated machine, a renewal takes about that long.
func TestClustersOutliveTheCertificatesOfTheirTeam(t *testing.T) { //nolint:tparallel // It needs the machine to itself.
	tier.SkipBelow(t, tier.Release)

	t.Run("etcd with two authorities", outliveWithEtcd)
	t.Run("Patroni with PgBouncer and a certificate for etcd", outliveWithPatroni)
}

func (a teamAuthority) shortLivedSigner() string {
	return a.validBetween(0, teamLifetimeSeconds).signer
}

// runTimerForThreeLifetimes repeats the command of the systemd unit, which must never fail.
func (c *certifiedSystem) runTimerForThreeLifetimes() {
	timer := time.NewTicker(3 * time.Second)
	defer timer.Stop()

	signings := 0
	for end := time.Now().Add(3 * teamLifetimeSeconds * time.Second); time.Now().Before(end); <-timer.C {
		began := time.Now()
		code, out, talk := c.Tidal(c.t, "certs", "renew", "--cluster", c.profile)
		if code != 0 {
			c.t.Errorf("the renewal of %s: exit %d\n%s%s", c.profile, code, out, talk)
			return
		}

		if signed := strings.Count(string(talk), "has signed for"); signed > 0 {
			signings += signed
			c.t.Logf("the renewal of %s at %s took %s:\n%s", c.profile, began.Format(time.TimeOnly), time.Since(began).Round(time.Second), talk)
		}
	}

	c.t.Logf("%s: %d certificates were signed", c.profile, signings)
	if starts := c.Starts(); slices.Max(starts) != 1 {
		c.t.Errorf("the renewals of %s have restarted nodes: %v", c.profile, starts)
	}
}

// reconnectingClient connects anew every two seconds, because an open connection outlives any certificate.
type reconnectingClient struct {
	site.Client

	connect   func() site.Client
	connected time.Time
}

func (r *reconnectingClient) Write() error {
	if time.Since(r.connected) > 2*time.Second {
		r.Close()
		r.Client = r.connect()
		r.connected = time.Now()
	}
	return r.Client.Write()
}

// wantNoFailedRequest runs a procedure beside one client that stays connected, and two that reconnect.
func (c *certifiedSystem) wantNoFailedRequest(procedure func()) {
	loaded := *c.Cluster
	loaded.Client = func(n int) site.Client {
		if n == 0 {
			return c.Client(n)
		}
		return &reconnectingClient{Client: c.Client(n), connect: func() site.Client { return c.Client(n) }}
	}

	cost := loaded.UnderLoad(c.t, procedure)
	c.t.Logf("the clients of %s: %s", c.profile, cost)
	if cost.Failed > 0 {
		c.t.Error("requests have failed")
	}
}

func outliveWithEtcd(t *testing.T) {
	t.Parallel()
	ofClients := newOpenSSLAuthority(t, "clients")
	ofPeers := newOpenSSLAuthority(t, "peers")
	etcd := startTeamEtcd(t, ofClients, ofClients.forOneDay(), ofPeers, "--peer-cert-allowed-cn=member")

	etcd.describeWithSigners(ofClients.shortLivedSigner(), ofClients.shortLivedSigner())
	etcd.wantMessage(7, "peer-ca.crt would refuse it", "renew")

	etcd.describeWithSigners(ofClients.shortLivedSigner(), ofPeers.shortLivedSigner())
	etcd.wantNoFailedRequest(etcd.runTimerForThreeLifetimes)
	etcd.checkJournal()

	// A restarted member must be admitted by its peers, and a client must not.
	etcd.Loop(t, etcd.All[:1])
	if etcd.HTTPS(http.MethodGet, etcd.All[0].Host+":"+etcd.peerPort+"/version", "") == nil {
		t.Error("the port for peers admits a client")
	}
}

func outliveWithPatroni(t *testing.T) {
	t.Parallel()
	ofEtcd := newOpenSSLAuthority(t, "etcd")
	etcd := startTeamEtcd(t, ofEtcd.forOneDay(), ofEtcd.forOneDay(), ofEtcd.forOneDay())
	patroni := startTeamPatroni(t, etcd, ofEtcd)

	etcd.describeWithSigners(ofEtcd.shortLivedSigner(), ofEtcd.shortLivedSigner())
	clientTable := exampleOnRenewalPage(t, "(\\[clusters.etcd.tls.clients.patroni][^`]*)")
	etcd.editRecipe(`\z`, strings.ReplaceAll(clientTable, "/etc/patroni/tls", patroni.TLSDir))

	patroni.wantNoFailedRequest(func() {
		var timers sync.WaitGroup
		timers.Go(etcd.runTimerForThreeLifetimes)
		timers.Go(patroni.runTimerForThreeLifetimes)
		timers.Wait()
	})
	patroni.checkJournal()

	// Patroni must connect to etcd anew, long after its first certificate has expired. A change of its
	// settings shows that it can, because that is a write to etcd.
	etcd.certsCommand(0, "renew", "patroni")
	patroni.certsCommand(0, "renew", "--all")
	etcd.Loop(t, etcd.All)
	for _, s := range patroni.All {
		rig.Eventually(t, 30*time.Second, func() error {
			return patroni.HTTPS(http.MethodPatch, site.PatroniAuth+"@"+s.Host+":"+patroni.apiPort+"/config", `{"written_by": "`+s.ID+`"}`)
		})
	}
}

// poolerConfig has the node's folder, its host, the port of PostgreSQL and that of PgBouncer.
const poolerConfig = `[databases]
postgres = host=%[1]s port=%[3]s user=postgres
[pgbouncer]
listen_addr = %[2]s
listen_port = %[4]s
unix_socket_dir =
auth_type = any
pool_mode = transaction
client_tls_sslmode = require
client_tls_ca_file = %[1]s/bundle.crt
client_tls_cert_file = %[1]s/tls.crt
client_tls_key_file = %[1]s/tls.key
`

type teamPatroni struct {
	*certifiedSystem

	apiPort string
}

// startTeamPatroni starts three nodes, whose clients connect through PgBouncer, and writes their recipe.
func startTeamPatroni(t *testing.T, etcd teamEtcd, ofEtcd teamAuthority) teamPatroni {
	t.Helper()
	pgbouncer := rig.Foreign(t, "pgbouncer")
	authority := newOpenSSLAuthority(t, "postgres")
	c := site.NewMachines(t, "patroni", 3)
	useAuthority(t, c, authority, authority.forOneDay())
	ports := foreign.ReservePorts(t, 3)

	for _, s := range c.All {
		dir := foreign.PatroniHome(t, c.Services, s)
		ofEtcd.validBetween(-3600, 2*teamLifetimeSeconds).issue(t, dir+"/etcd-client.pem", dir+"/etcd-client-key.pem", "patroni", s.Host)
		runScript(t, dir, "cp "+ofEtcd.root+" etcd-ca.pem; chown --reference=. etcd-*")

		store := serverconfig.Section{
			"host": s.Host + ":" + etcd.clientPort, "protocol": "https",
			"cacert": dir + "/etcd-ca.pem", "cert": dir + "/etcd-client.pem", "key": dir + "/etcd-client-key.pem",
		}
		c.LaunchPatroni(t, s, foreign.Tool(t, "patroni"), site.PatroniNode(t, s, dir, ports[0], ports[1], store))

		// The user postgres may have no access to the folder of the installed programs.
		runScript(t, dir, "cp "+pgbouncer+" .")
		foreign.WriteFile(t, dir+"/pgbouncer.ini", fmt.Sprintf(poolerConfig, dir, s.Host, ports[1], ports[2]), 0o644)
		s.Pooler = &foreign.Service{ID: s.ID + "-pgbouncer", User: s.User, Log: s.Log + ".pgbouncer"}
		c.Launch(t, s.Pooler, dir+"/pgbouncer", dir+"/pgbouncer.ini")
	}
	c.TLSDir = filepath.Join(c.Dir, "{node}")

	system := &site.Cluster{
		Machines: c, Secrets: []string{"PATRONI_AUTH=" + site.PatroniAuth},
		Client: func(n int) site.Client { return &site.PostgresWriter{Machines: c, Port: ports[2], At: n} },
	}
	patroni := teamPatroni{certifiedSystem: &certifiedSystem{Cluster: system, t: t, profile: "patroni"}, apiPort: ports[0]}
	patroni.ShareSSHConnections(t)
	patroni.describe("port="+ports[0], "pg_port="+ports[1], "pgbouncer_port="+ports[2], "tls_dir="+c.TLSDir, "tls_sign="+authority.shortLivedSigner())
	patroni.AwaitPlan(t)
	return patroni
}
