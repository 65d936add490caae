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

	"tidal/node/api"
	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

// The files of a holder's folder, besides those of package certrules.
const (
	IssuerFile = "issuer.key" // only on an issuer

	nextKeyFile = "next.key" // during an enrolment
)

const (
	stateVersion = 1
	maxFile      = 1 << 20
)

// state is the content of certrules.RenewalFile.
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

	record     *Record
	key        crypto.Signer
	public     []byte              // of key, DER
	chain      []*x509.Certificate // nil if there is no certificate for key
	unanswered bool                // no node has answered the last renewal
}

// Enrolled reports whether a folder holds an automatic certificate, or the key for one.
func Enrolled(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, certrules.RenewalFile))
	return err == nil
}

// load reads a folder. A missing or damaged certificate is no error, because renewal replaces it.
func load(dir string) (*holding, error) {
	h := &holding{}
	path := filepath.Join(dir, certrules.RenewalFile)
	text, err := readFile(path)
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
	key, err := ReadKey(filepath.Join(dir, certrules.KeyFile))
	if err != nil {
		return nil, err
	}
	if err = h.setKey(key); err != nil {
		return nil, err
	}
	text, _ = readFile(filepath.Join(dir, certrules.CertFile))
	if chain := decodeChain(text); len(chain) > 0 && bytes.Equal(chain[0].RawSubjectPublicKeyInfo, h.public) {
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
	h.Version = stateVersion
	h.Trust = h.record.Signed
	text, err := json.MarshalIndent(h.state, "", "  ")
	if err != nil {
		return err
	}
	if err = writeFile(filepath.Join(dir, certrules.BundleFile), certrules.EncodePEM(h.record.Roots...), files.Public); err != nil {
		return err
	}
	if h.chain != nil {
		if err = writeFile(filepath.Join(dir, certrules.CertFile), certrules.EncodePEM(h.chain...), files.Public); err != nil {
			return err
		}
	}
	return writeFile(filepath.Join(dir, certrules.RenewalFile), append(text, '\n'), files.Public)
}

// readFile reads a file of a folder. It refuses a pipe or a device, which could block for ever.
func readFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "read", Path: path, Err: files.ErrNotRegular}
	}
	return files.ReadLimited(path, maxFile)
}

// writeFile replaces a file, unless it has that content.
func writeFile(path string, content []byte, mode fs.FileMode) error {
	if old, err := readFile(path); err == nil && bytes.Equal(old, content) {
		return nil
	}
	return files.Replace(path, content, mode)
}

// ReadKey reads a private key that this package has written.
func ReadKey(path string) (crypto.Signer, error) {
	text, err := readFile(path)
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
	return writeFile(path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), files.Private)
}

// DeleteIssuerKey deletes the issuer key in a folder.
func DeleteIssuerKey(dir string) error { return remove(filepath.Join(dir, IssuerFile)) }

func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
