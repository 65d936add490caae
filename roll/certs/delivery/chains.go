package delivery

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
)

// byteOrderMark begins a file that an editor on Windows has saved.
const byteOrderMark = "\uFEFF"

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := files.ReadLimited(path, maxFile)
	if err != nil {
		return nil, fault.WithCode(fault.Config, err)
	}
	all, err := parseCertificates(text)
	if err != nil {
		return nil, fault.WithCode(fault.Config, fmt.Errorf("%s: %w", path, err))
	}
	return all, nil
}

// parseCertificates ignores other blocks and any text between them. For example, `openssl ca` prints
// a description before a certificate, and cfssl repeats the signing request.
func parseCertificates(text []byte) ([]*x509.Certificate, error) {
	text = bytes.ReplaceAll(text, []byte(byteOrderMark), nil)
	// Vault prints no line end after a certificate, so the next one may begin on the same line.
	text = bytes.ReplaceAll(text, []byte("----------BEGIN"), []byte("-----\n-----BEGIN"))

	var all []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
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

func without(all, some []*x509.Certificate) []*x509.Certificate {
	return slices.DeleteFunc(slices.Clone(all), func(c *x509.Certificate) bool { return slices.ContainsFunc(some, c.Equal) })
}

func isSameSet(a, b []*x509.Certificate) bool {
	return len(without(a, b)) == 0 && len(without(b, a)) == 0
}

func hasExpired(chain []*x509.Certificate) bool { return time.Now().After(pki.ValidUntil(chain)) }

func verifyServer(chain []*x509.Certificate, roots *x509.CertPool, host string) error {
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: certrules.Pool(chain[1:]...), DNSName: host})
	return err
}

// comesFrom reports whether an authority has signed a part of a chain, whatever their dates.
func comesFrom(chain []*x509.Certificate, signer *x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(signer) == nil })
}

func isIssuedBy(certificate, issuer *x509.Certificate) bool {
	return bytes.Equal(certificate.RawIssuer, issuer.RawSubject) && certificate.CheckSignatureFrom(issuer) == nil
}

// authoritiesAbove returns the issuer of a certificate, then that one's issuer, and so on, as far as they
// are among the candidates. It ignores their dates, except that of two certificates of one authority it
// takes the one that lasts longer.
func authoritiesAbove(certificate *x509.Certificate, candidates []*x509.Certificate) []*x509.Certificate {
	var issuers []*x509.Certificate
	for _, candidate := range candidates {
		if isIssuedBy(certificate, candidate) {
			issuers = append(issuers, candidate)
		}
	}
	if len(issuers) == 0 {
		return nil
	}

	issuer := slices.MaxFunc(issuers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	return append([]*x509.Certificate{issuer}, authoritiesAbove(issuer, without(candidates, issuers))...)
}

// leadsTo reports whether somebody who trusts a bundle would accept a chain, if all its dates were valid.
func leadsTo(chain, bundle []*x509.Certificate) bool {
	path := append(authoritiesAbove(chain[0], chain[1:]), chain[0])
	return slices.ContainsFunc(bundle, func(trusted *x509.Certificate) bool { return trusted.Equal(chain[0]) || comesFrom(path, trusted) })
}
