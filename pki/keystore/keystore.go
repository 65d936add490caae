package keystore

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"software.sslmate.com/src/go-pkcs12"

	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
)

// CombinedPEM returns a certificate, its chain and its key in one PEM text, as HAProxy reads it.
func CombinedPEM(pair *pki.Keypair) ([]byte, error) {
	key, chain, err := presentedBy(pair)
	if err != nil {
		return nil, err
	}
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode the key: %w", err)
	}
	return slices.Concat(certrules.EncodePEM(chain...), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey})), nil
}

// PKCS12 returns a key store with a certificate, its chain and its key.
func PKCS12(pair *pki.Keypair, password string) ([]byte, error) {
	key, chain, err := presentedBy(pair)
	if err != nil {
		return nil, err
	}
	return pkcs12.Modern2023.Encode(key, chain[0], chain[1:], password)
}

// presentedBy returns the key and the chain with which a client connects.
func presentedBy(pair *pki.Keypair) (crypto.PrivateKey, []*x509.Certificate, error) {
	presented, err := pair.NodeTLS("").GetClientCertificate(&tls.CertificateRequestInfo{})
	if err != nil {
		return nil, nil, err
	}
	chain, err := x509.ParseCertificates(slices.Concat(presented.Certificate...))
	return presented.PrivateKey, chain, err
}

// TrustStore returns a PKCS#12 trust store with some roots.
func TrustStore(roots []*x509.Certificate, password string) ([]byte, error) {
	var entries []pkcs12.TrustStoreEntry
	for _, root := range roots {
		// Java keeps one entry for each alias, and two roots may have the same subject.
		entries = append(entries, pkcs12.TrustStoreEntry{Cert: root, FriendlyName: fmt.Sprintf("root-%.16s", pki.Fingerprint(root))})
	}
	return pkcs12.Modern2023.EncodeTrustStoreEntries(entries, password)
}

// WritePrivate writes a file atomically with mode 0600. It does not use files.Replace, which keeps
// the mode of an existing file and so could leave a private key readable by others.
func WritePrivate(path string, content []byte, overwrite bool) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return files.ErrNotRegular
	}
	path, err := files.Resolve(path)
	if err != nil {
		return err
	}

	draft, err := files.NewDraft(filepath.Dir(path), ".tidal-*")
	if err != nil {
		return err
	}
	if overwrite && files.IsFile(path) {
		// Keep the file's owner, so that the service that uses the file can still read it.
		files.InheritOwner(draft.File, path)
	}

	_, err = draft.Write(content)
	err = errors.Join(err, draft.Sync())
	if overwrite {
		return draft.Finish(path, err)
	}
	return draft.FinishNew(path, err)
}
