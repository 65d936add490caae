package pemfile

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"tidal/pki/certrules"
)

// Error describes unusable content. All errors of this package have this type.
type Error struct{ message, hint string }

// Error returns the message, which is worded to follow the file's path.
func (e *Error) Error() string { return e.message }

// Hint returns the remedy for the file at path, or "".
func (e *Error) Hint(path string) string { return strings.ReplaceAll(e.hint, " FILE", " "+path) }

func invalid(hint, format string, args ...any) *Error {
	return &Error{fmt.Sprintf(format, args...), hint}
}

func reason(err error) string { return strings.TrimPrefix(err.Error(), "x509: ") }

// Certificates returns the certificates in data, in order, and ignores other blocks. There must be at least one.
func Certificates(data []byte) ([]*x509.Certificate, error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, err
	}
	var certs []*x509.Certificate
	var kinds []string
	for i, b := range blocks {
		kinds = append(kinds, b.Type)
		if b.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(b.Bytes)
		if err != nil {
			return nil, invalid("", "block %d is not a certificate that can be used: %s", i+1, reason(err))
		}
		certs = append(certs, c)
	}
	if len(certs) == 0 {
		return nil, invalid(otherKind(kinds), "holds no certificate, only %s", strings.Join(kinds, ", "))
	}
	return certs, nil
}

// OtherBlocks returns, in PEM, the blocks in data that Certificates ignores.
func OtherBlocks(data []byte) ([]byte, error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, err
	}
	var others []byte
	for _, b := range blocks {
		if b.Type != "CERTIFICATE" {
			others = append(others, pem.EncodeToMemory(b)...)
		}
	}
	return others, nil
}

// Request returns the only certificate request in data, after verifying its signature.
func Request(data []byte) (*x509.CertificateRequest, error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, err
	}
	var found []*pem.Block
	var kinds []string
	for _, b := range blocks {
		kinds = append(kinds, b.Type)
		if b.Type == "CERTIFICATE REQUEST" || b.Type == "NEW CERTIFICATE REQUEST" {
			found = append(found, b)
		}
	}
	if len(found) != 1 {
		return nil, invalid("tidal certs csr makes a request", "holds %d certificate requests, and one is wanted; its blocks are %s", len(found), strings.Join(kinds, ", "))
	}
	csr, err := x509.ParseCertificateRequest(found[0].Bytes)
	if err != nil {
		return nil, invalid("", "is not a request that can be used: %s", reason(err))
	}
	if err = csr.CheckSignature(); err != nil {
		return nil, invalid("make the request again", "was not signed with the key that it is for: %s", reason(err))
	}
	return csr, nil
}

// PrivateKey returns the only private key in data, and ignores other blocks. It accepts PKCS #8, SEC 1 and PKCS #1.
func PrivateKey(data []byte) (crypto.Signer, error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, err
	}

	var key crypto.Signer
	var kinds []string
	for _, b := range blocks {
		kinds = append(kinds, b.Type)
		if !strings.HasSuffix(b.Type, "PRIVATE KEY") {
			continue
		}
		if b.Type == "ENCRYPTED PRIVATE KEY" || b.Headers["DEK-Info"] != "" {
			return nil, invalid("decrypt it for the node: openssl pkey -in FILE -out NEWFILE, mode 0600", "the key is encrypted with a passphrase, and tidal has no way to ask for it")
		}
		if key != nil {
			return nil, invalid("", "holds more than one private key")
		}
		if key, err = parseKeyBlock(b.Type, b.Bytes); err != nil {
			return nil, invalid("tidal certs renew --rekey makes a new key and its certificate, tidal certs csr a key and a request", "the %s block cannot be used: %s", b.Type, reason(err))
		}
	}

	if key == nil {
		return nil, invalid("are the paths of the certificate and the key swapped?", "holds no private key, only %s", strings.Join(kinds, ", "))
	}
	return key, nil
}

func parseKeyBlock(kind string, der []byte) (crypto.Signer, error) {
	var key any
	var err error
	switch kind {
	case "EC PRIVATE KEY":
		key, err = x509.ParseECPrivateKey(der)
	case "RSA PRIVATE KEY":
		key, err = x509.ParsePKCS1PrivateKey(der)
	case "PRIVATE KEY":
		key, err = x509.ParsePKCS8PrivateKey(der)
	default:
		return nil, errors.New("this kind of key is not supported")
	}
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errors.New("this kind of key cannot sign")
	}
	return signer, nil
}

// decode returns the PEM blocks in data. pem.Decode silently skips a block that is truncated, indented or not at the start
// of a line. For such a block, decode returns an error that gives the line number.
func decode(data []byte) ([]*pem.Block, error) {
	// This comes before the text is decoded. Other programs read the same files, and none of them takes UTF-16.
	const begin = "-----BEGIN "
	if !bytes.Contains(data, []byte(begin)) {
		return nil, diagnose(data)
	}

	data = DecodeText(data)
	if !bytes.Contains(data, []byte("\n")) {
		data = bytes.ReplaceAll(data, []byte("\r"), []byte("\n")) // CR line endings
	}

	var blocks []*pem.Block
	soundBytes := 0
	for block, consumed := range certrules.PEMBlocks(data) {
		if bytes.Count(consumed, []byte(begin)) > 1 { // A block was skipped on the way to this one.
			break
		}
		blocks = append(blocks, block)
		soundBytes += len(consumed)
	}

	// Any block that begins after the sound ones is broken.
	if offset := bytes.Index(data[soundBytes:], []byte(begin)); offset >= 0 {
		at := soundBytes + offset
		return nil, brokenBlock(data[at:], 1+bytes.Count(data[:at], []byte("\n")))
	}
	return blocks, nil
}

// DecodeText returns a text as UTF-8 without a byte order mark, because editors on Windows save files with one, or as UTF-16.
func DecodeText(content []byte) []byte {
	// The decoders report no errors. They replace half a character of UTF-16 with U+FFFD.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	return text
}

// diagnose returns an error that explains why data has no PEM block.
func diagnose(data []byte) *Error {
	if len(bytes.TrimSpace(data)) == 0 {
		return &Error{"is empty", "was it written completely? a full disk leaves an empty file"}
	}
	if form := diagnoseBinary(data); form != nil {
		return form
	}
	return &Error{"holds no PEM block", "a certificate begins with the line -----BEGIN CERTIFICATE-----, a key with -----BEGIN PRIVATE KEY-----, " +
		"in ASCII and with plain hyphens; UTF-16 must be converted, and the value of a Kubernetes secret needs base64 -d first"}
}

// diagnoseBinary recognises DER and PKCS #12, and returns nil for other data.
func diagnoseBinary(data []byte) *Error {
	var outer asn1.RawValue
	rest, err := asn1.Unmarshal(data, &outer)
	if isSequence := err == nil && len(rest) == 0 && outer.Tag == asn1.TagSequence; !isSequence {
		return nil
	}
	if _, err := x509.ParseCertificate(data); err == nil {
		return &Error{"is a certificate in DER, not PEM", "convert it: openssl x509 -inform der -in FILE -out NEWFILE"}
	}
	if _, err := x509.ParseCertificateRequest(data); err == nil {
		return &Error{"is a certificate request in DER, not PEM", "convert it: openssl req -inform der -in FILE -out NEWFILE"}
	}
	for _, kind := range []string{"PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY"} {
		if _, err := parseKeyBlock(kind, data); err == nil {
			return &Error{"is a private key in DER, not PEM", "convert it: openssl pkey -inform der -in FILE -out NEWFILE, mode 0600"}
		}
	}
	var version int
	if _, err := asn1.Unmarshal(outer.Bytes, &version); err == nil && version == 3 {
		return &Error{"is a PKCS #12 file (.p12 or .pfx), not PEM", "take it apart: openssl pkcs12 -in FILE -nodes -out NEWFILE, mode 0600; it holds certificate and key"}
	}
	return &Error{"is in DER, not PEM", "openssl x509, pkey or pkcs7 with -inform der converts it"}
}

// brokenBlock explains why a PEM block cannot be decoded.
func brokenBlock(block []byte, line int) *Error {
	first, _, _ := bytes.Cut(block, []byte("\n"))
	at := fmt.Sprintf("the PEM block that begins in line %d", line)
	switch {
	case bytes.Contains(first, []byte(`-----\n`)):
		return &Error{at + ` has \n written out instead of line breaks`, `write the file again with real line breaks, as printf '%b' does`}
	case bytes.Contains(first, []byte("-----END ")):
		return &Error{at + " is all in one line, as a shell writes a variable without quotes", `write it again, with quotes: printf '%s\n' "$CERT"`}
	}
	return &Error{at + " cannot be read: it is cut off, indented, damaged, or its first line does not stand alone", "write the file again; each -----BEGIN line stands alone at the left margin"}
}

// otherKind returns the hint for a file with the given block types and no certificate.
func otherKind(kinds []string) string {
	switch {
	case slices.Contains(kinds, "PKCS7"):
		return "take the certificates out of it: openssl pkcs7 -print_certs -in FILE -out NEWFILE"
	case slices.Contains(kinds, "TRUSTED CERTIFICATE"):
		return "write it plainly: openssl x509 -in FILE -out NEWFILE"
	case slices.Contains(kinds, "CERTIFICATE REQUEST"), slices.Contains(kinds, "NEW CERTIFICATE REQUEST"):
		return "have it signed: tidal certs sign makes the certificate"
	}
	return "are the paths of the certificate and the key swapped?"
}
