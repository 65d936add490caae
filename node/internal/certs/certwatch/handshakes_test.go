package certwatch_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/raft/peer"
	"tidal/pki"
)

// generated returns a directory with node a and the client admin.
func generated(t *testing.T, life time.Duration) string {
	t.Helper()
	dir := t.TempDir()
	if _, err := pki.Gen(t.Context(), dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}}, Life: life}, time.Now()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// adminShake returns the state of a connection that the directory's admin has made.
func adminShake(t *testing.T, dir string) tls.ConnectionState {
	t.Helper()
	k, err := pki.LoadClient(pki.ClientFiles(dir, "admin"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return tls.ConnectionState{HandshakeComplete: true, VerifiedChains: [][]*x509.Certificate{slices.Concat(k.Chain(), k.Roots())}}
}

func TestLastHandshakeOfEachCertificateSurvivesRestart(t *testing.T) {
	old, next, now := adminShake(t, generated(t, 0)), adminShake(t, generated(t, 0)), time.Now()
	var before, after certwatch.Handshakes
	before.Record(old, now.Add(-time.Hour))
	before.Record(old, now.Add(-time.Minute))
	before.Record(next, now.Add(-time.Minute))
	before.Record(tls.ConnectionState{HandshakeComplete: true}, now)
	path := filepath.Join(t.TempDir(), "file")
	if err := before.Save(path); err != nil {
		t.Fatal(err)
	}
	after.Record(next, now.Add(-time.Second)) // the port opens before the file is read
	if err := after.Load(path); err != nil {
		t.Fatal(err)
	}
	got := after.List(now)
	if len(got) != 2 || got[0].Age() != time.Second || got[1].Age() != time.Minute || got[1].Root != pki.Fingerprint(old.VerifiedChains[0][2]) {
		t.Errorf("%+v", got)
	}
}

// idle stands for a node's metadata and connections, of which there are none.
type idle struct{ certwatch.Metadata }

func (idle) Revocations() []wire.Revocation { return nil }
func (idle) Rotation() api.Rotation         { return api.Rotation{} }

type noClients struct{ certwatch.Clients }

func (noClients) Conns() []server.Conn             { return nil }
func (noClients) RecycleIf(func(server.Conn) bool) {}
func (noClients) Tidy(time.Time)                   {}

type noPeers struct{ certwatch.Peers }

func (noPeers) Conns() []peer.Conn           { return nil }
func (noPeers) RenewIf(func(peer.Conn) bool) {}

func TestDueCertificatesOfNodeAndClientAreAnnouncedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := generated(t, 90*time.Second)
		keys, err := pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", time.Now())
		if err != nil {
			t.Fatal(err)
		}
		var seen certwatch.Handshakes
		var log strings.Builder
		var due []string
		seen.Record(adminShake(t, dir), time.Now())
		w := certwatch.New(certwatch.Options{
			Keys: keys, Metadata: idle{}, Clients: noClients{}, Peers: noPeers{}, Handshakes: &seen,
			Log: slog.New(slog.NewTextHandler(&log, nil)), Events: func(e api.Event) { due = append(due, e.From) },
		})
		for _, step := range []struct {
			runs time.Duration
			want []string
		}{{58 * time.Second, nil}, {20 * time.Second, []string{"spiffe://prod/node/a", "spiffe://prod/role/admin/admin"}}} {
			ctx, cancel := context.WithTimeout(t.Context(), step.runs)
			err = w.Run(ctx, nil, nil)
			cancel()
			if err != nil || !slices.Equal(due, step.want) || strings.Count(log.String(), "level=WARN") != len(step.want) {
				t.Fatalf("events for %v, want %v; %v\n%s", due, step.want, err, &log)
			}
		}
	})
}
