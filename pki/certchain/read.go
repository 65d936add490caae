package certchain

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

// maxFile is the size limit of a file, in bytes.
const maxFile = 4 << 20

// ByteOrderMark begins a file that an editor on Windows has saved.
const ByteOrderMark = "\uFEFF"

// These are the types of the PEM blocks from which OpenSSL reads a certificate.
const (
	blockCertificate    = "CERTIFICATE"
	blockOldCertificate = "X509 CERTIFICATE"
	// A block of this type has a certificate, followed by the purposes for which it is trusted or rejected.
	blockTrustedCertificate = "TRUSTED CERTIFICATE"
)

// Read returns the certificates in a file, as Parse finds them.
func Read(path string) ([]*x509.Certificate, error) {
	text, err := files.ReadLimited(path, maxFile)
	if err != nil {
		return nil, fault.WithCode(fault.Config, err)
	}
	all, err := Parse(text)
	if err != nil {
		return nil, fault.WithCode(fault.Config, fmt.Errorf("%s: %w", path, err))
	}
	return all, nil
}

// Parse returns the certificates in a text, of which there must be one. Like OpenSSL, it ignores other blocks and any
// text between them. For example, `openssl ca` prints a description before a certificate, and cfssl repeats the request.
func Parse(text []byte) ([]*x509.Certificate, error) {
	text = bytes.ReplaceAll(text, []byte(ByteOrderMark), nil)
	// Vault prints no line end after a certificate, so the next one may begin on the same line.
	text = bytes.ReplaceAll(text, []byte("----------BEGIN"), []byte("-----\n-----BEGIN"))

	var all []*x509.Certificate
	for block := range certrules.PEMBlocks(text) {
		certificate, isCertificate, err := certificateIn(block)
		if err != nil {
			return nil, err
		}
		if isCertificate {
			all = append(all, certificate)
		}
	}

	if len(all) == 0 {
		return nil, errors.New("it holds no certificate in the format PEM")
	}
	return all, nil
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

// trustSettings is the start of OpenSSL's structure X509_CERT_AUX.
type trustSettings struct {
	Trusted  []asn1.ObjectIdentifier `asn1:"optional"`
	Rejected []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
}

func rejectsNothing(encodedSettings []byte) bool {
	if len(encodedSettings) == 0 {
		return true
	}
	var settings trustSettings
	_, err := asn1.Unmarshal(encodedSettings, &settings)
	return err == nil && len(settings.Rejected) == 0
}

// UnreadBlock returns the type of a block in a file from which no certificate was read, or "". blockTypes
// lists all blocks that begin in the file, so that a damaged one counts too.
func UnreadBlock(blockTypes []string, certificates []*x509.Certificate) string {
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
