package delivery

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"slices"
)

// These are the types of the PEM blocks from which OpenSSL reads a certificate.
const (
	blockCertificate    = "CERTIFICATE"
	blockOldCertificate = "X509 CERTIFICATE"
	// A block of this type has a certificate, followed by the purposes for which it is trusted or rejected.
	blockTrustedCertificate = "TRUSTED CERTIFICATE"
)

// trustSettings is the start of OpenSSL's structure X509_CERT_AUX.
type trustSettings struct {
	Trusted  []asn1.ObjectIdentifier `asn1:"optional"`
	Rejected []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
}

// certificateIn returns the certificate in a PEM block. isCertificate is false for other blocks, and for
// a certificate that is rejected for some purpose, which a plain copy of it would no longer be.
func certificateIn(block *pem.Block) (_ *x509.Certificate, isCertificate bool, _ error) {
	encoded := block.Bytes
	switch block.Type {
	case blockCertificate, blockOldCertificate:
	case blockTrustedCertificate:
		var first asn1.RawValue
		rest, err := asn1.Unmarshal(block.Bytes, &first)
		if err != nil {
			return nil, false, fmt.Errorf("a block %s cannot be read: %w", block.Type, err)
		}
		if !rejectsNothing(rest) {
			return nil, false, nil
		}
		encoded = first.FullBytes
	default:
		return nil, false, nil
	}

	certificate, err := x509.ParseCertificate(encoded)
	return certificate, err == nil, err
}

func rejectsNothing(encodedSettings []byte) bool {
	if len(encodedSettings) == 0 {
		return true
	}
	var settings trustSettings
	_, err := asn1.Unmarshal(encodedSettings, &settings)
	return err == nil && len(settings.Rejected) == 0
}

// unreadBlock returns the type of a block in a file from which no certificate was read, or "". blockTypes
// lists all blocks that begin in the file, so that a damaged one counts too.
func unreadBlock(blockTypes []string, certificates []*x509.Certificate) string {
	if len(blockTypes) <= len(certificates) {
		return ""
	}
	for _, blockType := range blockTypes {
		if !slices.Contains([]string{blockCertificate, blockOldCertificate, blockTrustedCertificate}, blockType) {
			return blockType
		}
	}
	if slices.Contains(blockTypes, blockTrustedCertificate) {
		return blockTrustedCertificate
	}
	return blockCertificate
}
