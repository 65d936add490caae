package certchain

import (
	"crypto/x509"
	"strings"
	"testing"
)

func TestIssuerWithTheNameOfThePresentOneIsPointedOut(t *testing.T) {
	t.Parallel()
	present := []*x509.Certificate{{RawSubject: []byte("issuing")}}

	for issuer, want := range map[string]bool{"issuing": true, "another": false} {
		err := shortChainError(&x509.Certificate{RawIssuer: []byte(issuer)}, present)
		if strings.Contains(err.Error(), "another key") != want {
			t.Errorf("the issuer %s gets the error: %v", issuer, err)
		}
	}
}
