package renew

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"tidal/node/api"
	"tidal/node/limited"
)

// The files of a holder's folder.
const (
	BundleFile = "bundle.crt"
	CertFile   = "tls.crt"
	KeyFile    = "tls.key"
	StateFile  = "renewal.json"
	IssuerFile = "issuer.key" // only on an issuer

	nextKeyFile = "next.key" // during an enrolment
)

const (
	stateVersion = 1
	maxFile      = 1 << 20
	publicMode   = 0o644
	secretMode   = 0o600
)

// state is the content of StateFile.
type state struct {
	Version   int             `json:"version"`
	Identity  string          `json:"identity"`
	Token     string          `json:"token_id,omitempty"`  // of the enrolment, which makes repeating it harmless
	Endpoints []string        `json:"endpoints,omitempty"` // from the token
	Members   []string        `json:"members,omitempty"`   // from the last answers
	Trust     api.SignedTrust `json:"trust"`
}

// holding is the content of a folder. It is immutable.
type holding struct {
	state

	record *Record
	key    crypto.Signer
	public []byte              // of key, DER
	chain  []*x509.Certificate // nil if there is no certificate for key
}

// Enrolled reports whether a folder holds an automatic certificate, or the key for one.
func Enrolled(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, StateFile))
	return err == nil
}

// load reads a folder. A missing or damaged certificate is no error, because renewal replaces it.
func load(dir string) (*holding, error) {
	h, path := &holding{}, filepath.Join(dir, StateFile)
	text, err := limited.ReadFile(path, maxFile)
	if err != nil {
		return nil, err
	}
	if err = json.Unmarshal(text, &h.state); err == nil && h.Version != stateVersion {
		err = fmt.Errorf("it has version %d, and this release reads version %d", h.Version, stateVersion)
	}
	if err == nil { // it was verified before it was written
		h.record, err = Verify(h.Trust, ClusterOf(h.Identity), func(*x509.Certificate) bool { return true })
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	key, err := ReadKey(filepath.Join(dir, KeyFile))
	if err != nil {
		return nil, err
	}
	if err = h.setKey(key); err != nil {
		return nil, err
	}
	text, _ = limited.ReadFile(filepath.Join(dir, CertFile), maxFile)
	if chain := DecodeChain(text); len(chain) > 0 && bytes.Equal(chain[0].RawSubjectPublicKeyInfo, h.public) {
		h.chain = chain
	}
	return h, nil
}

func (h *holding) setKey(key crypto.Signer) (err error) {
	h.key = key
	h.public, err = x509.MarshalPKIXPublicKey(key.Public())
	return err
}

// save writes the public files that differ. The bundle precedes the certificate that may need it, and the state is last,
// so that an interrupted save is repeated.
func (h *holding) save(dir string) error {
	h.Version, h.Trust = stateVersion, h.record.Signed
	text, err := json.MarshalIndent(h.state, "", "  ")
	if err != nil {
		return err
	}
	if err = writeFile(filepath.Join(dir, BundleFile), EncodeChain(h.record.Roots), publicMode); err != nil {
		return err
	}
	if h.chain != nil {
		if err = writeFile(filepath.Join(dir, CertFile), EncodeChain(h.chain), publicMode); err != nil {
			return err
		}
	}
	return writeFile(filepath.Join(dir, StateFile), append(text, '\n'), publicMode)
}

// writeFile replaces a file atomically and durably, unless it has that content. It keeps the mode and the owner of an
// existing file, which another user may need to read it.
func writeFile(path string, content []byte, mode fs.FileMode) error {
	if old, err := limited.ReadFile(path, maxFile); err == nil && bytes.Equal(old, content) {
		return nil
	}
	dir := filepath.Dir(path)
	if err := makeDir(dir); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+".*")
	if err != nil {
		return err
	}
	if old, statErr := os.Stat(path); statErr == nil {
		mode = old.Mode().Perm()
		keepOwner(f, old)
	} else if folder, dirErr := os.Stat(dir); dirErr == nil {
		keepOwner(f, folder)
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return syncDir(dir)
}

// makeDir creates a private folder with the owner of its parent, so that root can enrol a node that runs as its own user.
func makeDir(dir string) error {
	if exists(dir) {
		return nil
	}
	parent, parentErr := os.Stat(filepath.Dir(dir))
	if err := os.MkdirAll(dir, 0o700); err != nil || parentErr != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	keepOwner(d, parent)
	return errors.Join(d.Close(), syncDir(filepath.Dir(dir)))
}

func syncDir(dir string) error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// ReadKey reads a private key that this package has written.
func ReadKey(path string) (crypto.Signer, error) {
	text, err := limited.ReadFile(path, maxFile)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(crypto.Signer); ok {
			return key, nil
		}
	}
	return nil, &fs.PathError{Op: "read", Path: path, Err: errors.New("it holds no private key in PKCS #8")}
}

// KeyOrNew reads a private key, and creates it if the file is missing.
func KeyOrNew(path string) (crypto.Signer, error) {
	key, err := ReadKey(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, err
	}
	return key, writeKey(path, key)
}

func writeKey(path string, key crypto.Signer) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writeFile(path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), secretMode)
}

// DeleteIssuerKey deletes the issuer key in a folder.
func DeleteIssuerKey(dir string) error { return remove(filepath.Join(dir, IssuerFile)) }

func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// EncodeChain returns certificates in PEM.
func EncodeChain(certs []*x509.Certificate) (text []byte) {
	for _, c := range certs {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// DecodeChain is the inverse of EncodeChain. It returns nil if a certificate is not valid.
func DecodeChain(text []byte) []*x509.Certificate {
	var der [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		der = append(der, block.Bytes)
	}
	certs, _ := parseAll(der)
	return certs
}
