package delivery

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"testing"
)

func describeKey(key crypto.PublicKey) string {
	switch key := key.(type) {
	case *rsa.PublicKey:
		return fmt.Sprint("RSA ", key.N.BitLen())
	case *ecdsa.PublicKey:
		return key.Params().Name
	}
	return fmt.Sprintf("%T", key)
}

func requestFor(key crypto.PublicKey, blocks ...string) (signingRequest, error) {
	return newSigningRequest(installedFiles{chains: [][]*x509.Certificate{{{PublicKey: key}}}, keyBlocks: blocks})
}

func TestNewKeyHasTheTypeSizeAndEncodingOfThePresentOne(t *testing.T) {
	t.Parallel()
	rsaKey := &rsa.PublicKey{N: new(big.Int).Lsh(big.NewInt(1), 1279)}
	for _, present := range []struct {
		key   crypto.PublicKey
		block string
	}{
		{rsaKey, blockRSA},
		{rsaKey, blockPKCS8},
		{&ecdsa.PublicKey{Curve: elliptic.P384()}, blockEC},
		{&ecdsa.PublicKey{Curve: elliptic.P256()}, blockPKCS8},
		{ed25519.PublicKey{}, blockPKCS8},
	} {
		request, err := requestFor(present.key, present.block)
		if err != nil {
			t.Fatal(err)
		}

		key, _ := x509.ParsePKIXPublicKey(request.publicKey)
		block, _ := pem.Decode(request.privateKey)
		if describeKey(key) != describeKey(present.key) || block.Type != present.block {
			t.Errorf("%s as %s is replaced with %s as %s", describeKey(present.key), present.block, describeKey(key), block.Type)
		}
	}
}

func TestFileWithMoreThanAPlainKeyIsNotReplaced(t *testing.T) {
	t.Parallel()
	for _, blocks := range [][]string{{"ENCRYPTED PRIVATE KEY"}, {blockRSA, "ENCRYPTED"}, {blockPKCS8, "CERTIFICATE"}, {""}} {
		if _, err := requestFor(ed25519.PublicKey{}, blocks...); err == nil {
			t.Errorf("a file with %q would be replaced", blocks)
		}
	}
}

func TestRequestRepeatsThatACertificateIsNoAuthority(t *testing.T) {
	t.Parallel()
	constraints := pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 19}, Value: []byte{0x30, 0}}

	for isAuthority, want := range map[bool]int{false: 1, true: 0} {
		present := &x509.Certificate{PublicKey: ed25519.PublicKey{}, IsCA: isAuthority, Extensions: []pkix.Extension{constraints}}
		request, err := newSigningRequest(installedFiles{chains: [][]*x509.Certificate{{present}}, keyBlocks: []string{blockPKCS8}})
		if err != nil {
			t.Fatal(err)
		}

		block, _ := pem.Decode([]byte(request.text))
		parsed, err := x509.ParseCertificateRequest(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		if len(parsed.Extensions) != want {
			t.Errorf("with IsCA %v, the request has %d extensions, want %d", isAuthority, len(parsed.Extensions), want)
		}
	}
}
