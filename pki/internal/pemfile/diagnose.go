package pemfile

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
)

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
