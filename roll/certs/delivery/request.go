package delivery

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
)

// These are the types of the PEM blocks in a key's file that tidal can replace.
const (
	blockPKCS8        = "PRIVATE KEY"
	blockRSA          = "RSA PRIVATE KEY"
	blockEC           = "EC PRIVATE KEY"
	blockECParameters = "EC PARAMETERS" // `openssl ecparam` writes it before the key, which repeats its content.
)

// These are the object identifiers of the extensions that a request repeats.
const (
	extensionKeyUsage         = "2.5.29.15"
	extensionNames            = "2.5.29.17"
	extensionBasicConstraints = "2.5.29.19"
	extensionExtendedKeyUsage = "2.5.29.37"
)

// signingRequest asks for the successor of a certificate.
type signingRequest struct {
	text       string // This is the request in PEM.
	privateKey []byte // This is the new key in PEM, or nil if the present one stays.
	publicKey  []byte // It has the form of a certificate's RawSubjectPublicKeyInfo.
}

// newSigningRequest makes a request for a new key, of the same type and encoding as the installed one.
func newSigningRequest(installed installedFiles) (signingRequest, error) {
	present := installed.leaf()
	key, err := newKeyLike(present.PublicKey)
	if err != nil {
		return signingRequest{}, err
	}
	privateKey, err := encodeKey(key, installed.keyBlocks)
	if err != nil {
		return signingRequest{}, err
	}

	request, err := requestForKey(present, key)
	request.privateKey = privateKey
	return request, err
}

// requestForKey requests the subject, names and usages of the present certificate, byte for byte.
func requestForKey(present *x509.Certificate, key crypto.Signer) (signingRequest, error) {
	publicKey, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return signingRequest{}, err
	}

	repeated := []string{extensionKeyUsage, extensionNames, extensionExtendedKeyUsage}
	// Some policies demand CA:FALSE. A request never asks for the rights of an authority.
	if !present.IsCA {
		repeated = append(repeated, extensionBasicConstraints)
	}

	template := &x509.CertificateRequest{RawSubject: present.RawSubject}
	for _, extension := range present.Extensions {
		if slices.Contains(repeated, extension.Id.String()) {
			template.ExtraExtensions = append(template.ExtraExtensions, extension)
		}
	}
	encoded, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return signingRequest{}, err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: encoded})
	return signingRequest{text: string(text), publicKey: publicKey}, nil
}

func newKeyLike(present crypto.PublicKey) (crypto.Signer, error) {
	switch present := present.(type) {
	case *rsa.PublicKey:
		return rsa.GenerateKey(rand.Reader, present.N.BitLen())
	case *ecdsa.PublicKey:
		return ecdsa.GenerateKey(present.Curve, rand.Reader)
	case ed25519.PublicKey:
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	}
	return nil, errors.New("its key is neither RSA, ECDSA nor Ed25519")
}

// encodeKey keeps the encoding of the present files, because some programs read only one. It refuses files
// that have more than a plain key, such as a passphrase or a certificate, because that would be lost.
func encodeKey(key crypto.Signer, presentBlocks []string) ([]byte, error) {
	for _, blockType := range presentBlocks {
		if blockType == "" {
			return nil, errors.New("the file of its key is not in the format PEM")
		}
		if !slices.Contains([]string{blockPKCS8, blockRSA, blockEC, blockECParameters}, blockType) {
			return nil, fmt.Errorf("the file of its key has a block %q, and tidal writes only a key without a passphrase", blockType)
		}
	}

	rsaKey, isRSA := key.(*rsa.PrivateKey)
	ecKey, isEC := key.(*ecdsa.PrivateKey)
	var block pem.Block
	var err error
	switch {
	case isRSA && slices.Contains(presentBlocks, blockRSA):
		block.Type = blockRSA
		block.Bytes = x509.MarshalPKCS1PrivateKey(rsaKey)
	case isEC && slices.Contains(presentBlocks, blockEC):
		block.Type = blockEC
		block.Bytes, err = x509.MarshalECPrivateKey(ecKey)
	default:
		block.Type = blockPKCS8
		block.Bytes, err = x509.MarshalPKCS8PrivateKey(key)
	}
	return pem.EncodeToMemory(&block), err
}
