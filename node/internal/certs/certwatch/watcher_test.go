package certwatch_test

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/pki"
)

func TestClientWithoutCertificateIsAdminOnlyInPlaintext(t *testing.T) {
	if who, err := certwatch.New(certwatch.Options{}).Principal(nil); err != nil || who.Role != api.RoleAdmin {
		t.Errorf("in plaintext: %+v, %v", who, err)
	}
	if who, err := certwatch.New(certwatch.Options{Keys: &pki.Keypair{}}).Principal(nil); err == nil || who.Role != api.RoleNone {
		t.Errorf("with certificates: %+v, %v", who, err)
	}
}

func TestCertificateThatIsRevokedAfterItsHandshakeIsUnauthorized(t *testing.T) {
	connection := adminShake(t, generated(t, 0))
	connection.PeerCertificates = connection.VerifiedChains[0][:1]
	keys := &pki.Keypair{}
	watcher := certwatch.New(certwatch.Options{Keys: keys})
	if err := watcher.CheckNotRevoked(&connection); err != nil {
		t.Fatalf("before the revocation: %v", err)
	}
	keys.Revoke([]string{pki.Serial(connection.PeerCertificates[0])})
	if err := watcher.CheckNotRevoked(&connection); api.CodeOf(err) != api.CodeUnauthorized {
		t.Errorf("after the revocation, got the error %v, want the code unauthorized", err)
	}
}
