package certwatch_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/big"
	"net"
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/pki"
	"tidal/pki/certrules"
)

func refuse(seen *certwatch.Handshakes, leaf *x509.Certificate, at time.Time) {
	err := &tls.CertificateVerificationError{UnverifiedCertificates: []*x509.Certificate{leaf}, Err: x509.UnknownAuthorityError{}}
	seen.RecordRefusal(&net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 40000}, err, at)
}

func TestOnlyRefusedCertificatesOfClientsAreRecordedAndForgottenAfterAnHour(t *testing.T) {
	dir := generated(t, 0)
	admin := adminShake(t, dir).VerifiedChains[0][0]
	node, err := pki.ReadCert(pki.NodeFiles(dir, "a").Cert)
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	var seen certwatch.Handshakes
	seen.RecordRefusal(&net.TCPAddr{}, io.EOF, now)
	seen.RecordRefusal(&net.TCPAddr{}, errors.New("first record does not look like a TLS handshake"), now)
	refuse(&seen, &x509.Certificate{SerialNumber: big.NewInt(1)}, now)
	refuse(&seen, node, now)
	refuse(&seen, admin, now)

	want := api.RefusedHandshake{
		Identity: "spiffe://prod/role/admin/admin", Serial: pki.Serial(admin), Key: certrules.KeyOf(admin),
		Host: "192.0.2.7", Cause: "its authority is not trusted", Ago: 60_000,
	}
	if got := seen.ListRefused(now.Add(time.Minute)); len(got) != 1 || got[0] != want {
		t.Errorf("the refusals are %+v, want %+v", got, want)
	}
	if got := seen.ListRefused(now.Add(time.Hour)); len(got) > 0 {
		t.Errorf("after an hour, the refusals are %+v", got)
	}
}

func TestRefusalPersistsIfItRecursAfterItsClientWasAccepted(t *testing.T) {
	old := adminShake(t, generated(t, 0))
	leaf := old.VerifiedChains[0][0]
	now := time.Now()
	var seen certwatch.Handshakes
	seen.Record(old, now.Add(-time.Minute))
	refuse(&seen, leaf, now)
	refuse(&seen, leaf, now.Add(9*time.Second))
	if got := seen.ListRefused(now); got[0].Persists {
		t.Errorf("without another process, the refusal is %+v", got)
	}

	seen.Record(adminShake(t, generated(t, 0)), now.Add(10*time.Second))
	refuse(&seen, leaf, now.Add(11*time.Second))
	refuse(&seen, leaf, now.Add(12*time.Second))
	if got := seen.ListRefused(now); !got[0].Persists || got[0].LongestPause != 9000 {
		t.Errorf("beside another process, the refusal is %+v", got)
	}
}

func TestStrangersDoNotDisplaceTheRefusalOfAKnownClient(t *testing.T) {
	accepted := adminShake(t, generated(t, 0))
	known := accepted.VerifiedChains[0][0]
	now := time.Now()
	var seen certwatch.Handshakes
	seen.Record(accepted, now)
	refuse(&seen, known, now)
	for serial := range int64(300) {
		refuse(&seen, &x509.Certificate{SerialNumber: big.NewInt(serial), URIs: known.URIs}, now.Add(time.Second))
	}

	got := seen.ListRefused(now)
	if len(got) != 256 || !slices.ContainsFunc(got, func(h api.RefusedHandshake) bool { return h.Serial == pki.Serial(known) }) {
		t.Errorf("there are %d refusals, want 256 with that of the known client", len(got))
	}
}
