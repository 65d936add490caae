// Package authority connects the operator's directory of certificates with a running cluster. It asks the members for their
// certificates, delivers files to them, learns revocations, and signs the trust record of automatic certificates.
package authority
