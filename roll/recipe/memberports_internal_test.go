package recipe

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/roll/checks"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/recipe/probed"
)

// systemWithMemberPort is a fakeSystem in which node b has a port between members.
type systemWithMemberPort struct {
	*fakeSystem

	server     *httptest.Server
	handshakes atomic.Int64
}

func (s *systemWithMemberPort) MemberPorts(_ context.Context, node string) ([]system.MemberPort, error) {
	if node != "b" {
		return nil, nil
	}
	host, port, err := net.SplitHostPort(s.server.Listener.Addr().String())
	return []system.MemberPort{{RecipeHost: host, Port: port}}, errors.Join(err, s.down[node])
}

// withMemberPort returns a cluster whose node b serves a certificate that ends after remaining.
func withMemberPort(t *testing.T, remaining time.Duration) (*Cluster, *systemWithMemberPort) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().Add(remaining)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	cluster, fake := withFakeSystem(t, patroniSettings())
	withPort := &systemWithMemberPort{fakeSystem: fake, server: httptest.NewUnstartedServer(http.NotFoundHandler())}
	cluster.mu.system = withPort

	withPort.server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}}}
	withPort.server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			withPort.handshakes.Add(1)
		}
	}
	withPort.server.StartTLS()
	t.Cleanup(withPort.server.Close)
	return cluster, withPort
}

func safeCheckOf(t *testing.T, cluster *Cluster, options plans.Options) checks.Check {
	t.Helper()
	p, nodes := planOf(t, cluster, options)
	return cluster.CheckSafeInPlan(t.Context(), p, nodes)
}

func TestMemberCertificateThatEndsForbidsTheStopOfAnyNode(t *testing.T) {
	for _, tc := range []struct {
		remaining        time.Duration
		restart, renewal checks.Level
	}{
		{time.Hour, checks.OK, checks.OK},
		{time.Minute, checks.Block, checks.OK},
		{-time.Minute, checks.Block, checks.Block},
	} {
		cluster, fake := withMemberPort(t, tc.remaining)
		if b := look(t, cluster)[1]; b.Expires == nil || !b.ExpiresSoon || *b.MayStop != (tc.restart == checks.OK) {
			t.Errorf("with %s left, node b is %+v", tc.remaining, b)
		}

		restart := safeCheckOf(t, cluster, plans.Options{Only: []string{"c"}})
		renewal := safeCheckOf(t, cluster, plans.Options{Certificates: "folder"})
		if restart.Level != tc.restart || renewal.Level != tc.renewal {
			t.Errorf("with %s left, the checks are %+v and %+v", tc.remaining, restart, renewal)
		}
		if restart.Level == checks.Block && !strings.Contains(restart.Hint, "tidal certs renew --cluster db") {
			t.Errorf("the hint is %q", restart.Hint)
		}
		if count := fake.handshakes.Load(); count != 1 {
			t.Errorf("the server has seen %d handshakes, want 1", count)
		}
	}
}

func TestMemberThatIsDownMayStopDespiteAnExpiredCertificate(t *testing.T) {
	cluster, fake := withMemberPort(t, -time.Minute)
	fake.down = map[string]error{"c": errors.New("refused")}
	if check := safeCheckOf(t, cluster, plans.Options{Only: []string{"c"}}); check.Level != checks.OK {
		t.Errorf("the check is %+v", check)
	}
}

func TestMemberPortThatCannotBeReachedIsUnknownAndOnlyWarns(t *testing.T) {
	cluster, fake := withMemberPort(t, time.Hour)
	fake.server.Close()

	if b := look(t, cluster)[1]; b.Cell(probed.Certificate, "2030") != "?" || b.StopText() != "yes" {
		t.Errorf("node b is %+v", b)
	}
	if check := safeCheckOf(t, cluster, plans.Options{}); check.Level != checks.Warn || !strings.Contains(check.Detail, valueCheckMemberPorts) {
		t.Errorf("the check is %+v", check)
	}
}

func TestMemberPortThatFallsSilentLiftsNoRefusal(t *testing.T) {
	cluster, fake := withMemberPort(t, -time.Minute)
	look(t, cluster)
	fake.server.Close()
	cluster.mu.nodes["b"].memberCertificate.readAt = time.Time{}

	if check := safeCheckOf(t, cluster, plans.Options{}); check.Level != checks.Block {
		t.Errorf("the check is %+v", check)
	}
}

func TestMemberPortsLeaveOutWhatIsServedOrTurnedOff(t *testing.T) {
	cluster, fake := withMemberPort(t, time.Hour)
	b := &cluster.Config.members[1]
	addresses, err := cluster.MemberPorts(t.Context(), "b")
	if err != nil || len(addresses) != 1 {
		t.Fatalf("the ports are %v: %v", addresses, err)
	}

	b.served = addresses
	if addresses, err = cluster.MemberPorts(t.Context(), "b"); err != nil || addresses != nil {
		t.Errorf("beside tls.served, the ports are %v: %v", addresses, err)
	}

	fake.down = map[string]error{"b": errors.New("refused")}
	if _, err = cluster.MemberPorts(t.Context(), "b"); err == nil {
		t.Error("a node that cannot be asked counts as one without ports")
	}

	b.vars[valueCheckMemberPorts] = "false"
	if _, err = cluster.MemberPorts(t.Context(), "b"); err != nil {
		t.Errorf("the node is asked although the check is off: %v", err)
	}
}

func TestMemberPortIsDialledAtTheRecipesHostFirst(t *testing.T) {
	for advertised, want := range map[string]string{
		"10.0.0.1":  "[//db:2380 //10.0.0.1:2380]",
		"DB":        "[//db:2380]",
		"0.0.0.0":   "[//db:2380]",
		"localhost": "[//db:2380]",
	} {
		candidates := candidateAddresses(system.MemberPort{RecipeHost: "db", AdvertisedHost: advertised, Port: "2380"})
		if got := fmt.Sprint(candidates); got != want {
			t.Errorf("for %s the addresses are %s, want %s", advertised, got, want)
		}
	}
}
