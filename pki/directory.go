package pki

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.step.sm/crypto/pemutil"

	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

// These are the paths within a certificate directory, and the permissions of its files.
const (
	bundleFile   = certrules.BundleFile
	rootCert     = "ca/root.crt"
	rootKeyFile  = "ca/root.key"
	interCert    = "ca/intermediate.crt"
	interKeyFile = "ca/intermediate.key"
	serialsFile  = "serials.jsonl"
	revokedFile  = "revoked.jsonl"

	keyMode  = 0o600
	certMode = 0o644
	dirMode  = 0o700
)

// NodeFiles returns the paths of a node's certificate, key and bundle in a directory made by Gen.
func NodeFiles(dir, id string) Files { return leafFiles(dir, "nodes/"+id) }

// ClientFiles returns the paths of a client's certificate, key and bundle in a directory made by Gen.
func ClientFiles(dir, name string) Files { return leafFiles(dir, "clients/"+name) }

func leafFiles(dir, folder string) Files {
	return Files{
		CA:   filepath.Join(dir, bundleFile),
		Cert: filepath.Join(dir, folder, certrules.CertFile),
		Key:  filepath.Join(dir, folder, certrules.KeyFile),
	}
}

// write is a pending file write. Writes are ordered so that the next run can complete an
// interrupted one: a new key precedes its certificate. See rekey for replacing a key that is in
// use.
type write struct {
	path    string // relative to the directory
	mode    fs.FileMode
	data    []byte
	appends bool // append instead of replacing
}

func writeKey(path string, key crypto.Signer) (write, error) {
	b, err := pemutil.Serialize(key, pemutil.WithPKCS8(true))
	if err != nil {
		return write{}, fmt.Errorf("%s: %w", path, err)
	}
	return write{path: path, mode: keyMode, data: pem.EncodeToMemory(b)}, nil
}

func writeCerts(path string, certs ...*x509.Certificate) write {
	return write{path: path, mode: certMode, data: certrules.EncodePEM(certs...)}
}

// serialRecord is a line of serials.jsonl, the log of all signed certificates. The line is written
// before the certificate's file, so an interrupted run cannot leave a certificate that is missing
// from the log.
type serialRecord struct {
	Serial   string    `json:"serial"` // hex
	Subject  string    `json:"subject"`
	Names    []string  `json:"names,omitempty"`
	URI      string    `json:"uri,omitempty"`
	NotAfter time.Time `json:"not_after"`
	Issuer   string    `json:"issuer"` // the issuer's key id, hex
	// Asked is the requested lifetime in seconds. It is set only if the certificate got a shorter
	// lifetime because its issuer expires sooner.
	Asked int64 `json:"asked_seconds,omitempty"`
	// Key is the fingerprint of the certificate's key. Releases up to 0.5.0 did not record it.
	Key string `json:"key,omitempty"`
	// FormerSerial and FormerKey describe the certificate that this one has overwritten. If an
	// earlier release signed the old certificate, its own line has no Key, so its key would
	// otherwise be forgotten.
	FormerSerial string `json:"former_serial,omitempty"`
	FormerKey    string `json:"former_key,omitempty"`
}

func writeSerials(certs []*x509.Certificate, asked map[string]time.Duration, overwritten map[string]*x509.Certificate) (write, error) {
	var b bytes.Buffer
	for _, c := range certs {
		r := serialRecord{
			Serial:   Serial(c),
			Subject:  c.Subject.CommonName,
			Names:    certrules.NamesOf(c),
			NotAfter: c.NotAfter.UTC(),
			Issuer:   hex.EncodeToString(c.AuthorityKeyId),
			Asked:    int64(asked[Serial(c)] / time.Second),
		}
		r.Key = certrules.KeyOf(c)
		if former := overwritten[r.Serial]; former != nil {
			r.FormerSerial = Serial(former)
			r.FormerKey = certrules.KeyOf(former)
		}
		for _, u := range c.URIs {
			r.URI = u.String()
		}
		line, err := json.Marshal(r)
		if err != nil {
			return write{}, err
		}
		b.Write(append(line, '\n'))
	}
	return write{path: serialsFile, mode: certMode, data: b.Bytes(), appends: true}, nil
}

// directory is a certificate directory. Its files are replaced atomically and durably.
type directory struct {
	path string
	// afterWriteHook, if set, is called after each write. It is for tests.
	afterWriteHook func(path string) error
}

// exists reports whether a file exists, readable or not.
func (d directory) exists(name string) (bool, error) {
	_, err := os.Lstat(d.join(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fileError(d.join(name), err)
	}
	return true, nil
}

func (d directory) join(name string) string { return filepath.Join(d.path, filepath.FromSlash(name)) }

// commit writes all files under temporary names and then renames them in order, so a full disk is
// detected before anything changes. Each file is created with its final mode, so a key is never
// readable by other users.
func (d directory) commit(writes []write) (err error) {
	staged := make([]string, len(writes))  // temporary paths, cleared after the rename
	targets := make([]string, len(writes)) // final paths, with symlinks resolved
	defer func() { err = errors.Join(err, removeFiles(staged)) }()
	for i, w := range writes {
		if w.appends {
			continue
		}
		path := d.join(w.path)
		if err = makeDir(filepath.Dir(path)); err != nil {
			return err
		}
		if path, err = files.Resolve(path); err != nil {
			return stagingError(d.join(w.path), err)
		}
		targets[i] = path
		temp := filepath.Join(filepath.Dir(path), fmt.Sprintf(".%s.%d%s", filepath.Base(path), i, tempSuffix))
		// A killed run may have left this temporary file behind. sweep does not find it if a
		// symlink has led to another folder.
		_ = os.Remove(temp)
		f, openErr := os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, w.mode)
		if openErr != nil {
			return stagingError(path, openErr)
		}
		staged[i] = temp
		files.InheritOwner(f, path)
		_, err = f.Write(w.data)
		if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
			return stagingError(path, err)
		}
	}

	// Every file is on the disk now, so put them into place.
	for i, w := range writes {
		path := d.join(w.path)
		if w.appends {
			err = appendFile(path, w.data, w.mode)
		} else if err = os.Rename(staged[i], targets[i]); err == nil {
			staged[i] = ""
			err = files.SyncDir(filepath.Dir(targets[i]))
		}
		if err != nil {
			return fileError(path, err)
		}
		if err = d.afterWrite(w.path); err != nil {
			return err
		}
	}
	return nil
}

func stagingError(path string, err error) *Error {
	e := fileError(path, err)
	e.Hint = "nothing has changed; fix the cause and run the command again"
	return e
}

// removeFiles removes files, skipping empty paths.
func removeFiles(paths []string) (err error) {
	for _, path := range paths {
		if path != "" {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return err
}

func (d directory) afterWrite(path string) error {
	if d.afterWriteHook == nil {
		return nil
	}
	return d.afterWriteHook(path)
}

// tempSuffix marks temporary files.
const tempSuffix = ".tmp"

// sweep removes the temporary files of killed runs. The directory must be locked.
func (d directory) sweep() error {
	folders := []string{"", caDir, nextDir, oldDir}
	for _, kind := range []string{"nodes", "clients"} {
		entries, err := os.ReadDir(d.join(kind))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fileError(d.join(kind), err)
		}
		for _, e := range entries {
			folders = append(folders, kind+"/"+e.Name())
		}
	}

	names := []string{bundleFile, "root.crt", "root.key", "intermediate.crt", "intermediate.key", bridgeFile, certrules.CertFile, certrules.KeyFile, "tls.csr"}
	for _, folder := range folders {
		entries, err := os.ReadDir(d.join(folder))
		if err != nil {
			continue // a step that needs this folder reports the error
		}
		for _, e := range entries {
			isTemporary := strings.HasSuffix(e.Name(), tempSuffix)
			isOurs := slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(e.Name(), "."+n+".") })
			if !isTemporary || !isOurs {
				continue
			}
			if err = os.Remove(d.join(folder + "/" + e.Name())); err != nil {
				return fileError(d.join(folder+"/"+e.Name()), err)
			}
		}
	}
	return nil
}

// makeDir durably creates a directory and its missing parents, with mode 0700.
func makeDir(dir string) error {
	if info, err := os.Stat(dir); err == nil {
		if info.IsDir() {
			return nil
		}
		return badFile(dir, "", "is not a directory")
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := makeDir(parent); err != nil {
			return err
		}
	}
	if err := os.Mkdir(dir, dirMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return fileError(dir, err)
	}
	if err := files.SyncDir(filepath.Dir(dir)); err != nil {
		return fileError(dir, err)
	}
	return nil
}

// appendFile appends lines to a file. If a killed run has left an incomplete last line, it adds the
// missing newline first.
func appendFile(path string, data []byte, mode fs.FileMode) error {
	old, err := readRegular(path, anyMode, maxSerials)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(old) > 0 && old[len(old)-1] != '\n' {
		data = append([]byte{'\n'}, data...)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, mode)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err != nil {
		err = errors.Join(err, f.Truncate(int64(len(old)))) // leave no partial line
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return files.SyncDir(filepath.Dir(path))
}
