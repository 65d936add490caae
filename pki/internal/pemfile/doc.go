// Package pemfile parses the content of PEM files: certificates, private keys and certificate requests.
//
// It is stricter than encoding/pem, which skips damaged blocks silently. It also recognises common mistakes, such as
// DER, PKCS #12 or lost line breaks, and suggests a conversion.
package pemfile
