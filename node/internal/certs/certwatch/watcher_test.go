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
