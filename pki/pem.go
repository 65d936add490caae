package pki

import (
	"crypto"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"tidal/pki/internal/pemfile"
)

// maxPEM limits the size of a PEM file, in bytes, so that a wrong path cannot exhaust memory.
const maxPEM = 4 << 20

// maxSerials limits the size of serials.jsonl, in bytes. It is enough for about 250,000 certificates.
const maxSerials = 64 << 20

// ReadCerts returns the certificates in a file, of which there must be one. It ignores other blocks.
func ReadCerts(path string) ([]*x509.Certificate, error) {
	return parseFile(path, anyMode, pemfile.Certificates)
}

// readOtherBlocks returns, in PEM, the blocks of a file that ReadCerts ignores.
func readOtherBlocks(path string) ([]byte, error) {
	return parseFile(path, anyMode, pemfile.OtherBlocks)
}

// readKey reads a private key. It fails if the file's permissions expose the key to other users.
func readKey(path string) (crypto.Signer, error) {
	return parseFile(path, checkMode, pemfile.PrivateKey)
}

func readRequest(path string) (*x509.CertificateRequest, error) {
	return parseFile(path, anyMode, pemfile.Request)
}

// modeCheck validates a file's permissions before it is read.
type modeCheck func(path string, info fs.FileInfo) error

func anyMode(string, fs.FileInfo) error { return nil }

// parseFile reads a file and parses it with a function of pemfile. Errors include the path.
func parseFile[T any](path string, check modeCheck, parse func([]byte) (T, error)) (parsed T, _ error) {
	data, err := readPEM(path, check)
	if err != nil {
		return parsed, err
	}
	parsed, err = parse(data)
	if invalid, ok := errors.AsType[*pemfile.Error](err); ok {
		return parsed, badFile(path, invalid.Hint(path), "%s", invalid)
	}
	return parsed, err
}

// readPEM returns the content of a file of certificates or of a key.
func readPEM(path string, check modeCheck) ([]byte, error) { return readRegular(path, check, maxPEM) }

// readRegular returns the content of a regular file of at most limit bytes.
func readRegular(path string, check modeCheck, limit int64) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a pipe must not wait for a writer
	if err != nil {
		return nil, fileError(path, err)
	}
	defer f.Close() //nolint:errcheck // only read
	info, err := f.Stat()
	if err != nil {
		return nil, fileError(path, err)
	}
	if !info.Mode().IsRegular() {
		return nil, badFile(path, "", "is not a regular file")
	}
	if info.Size() > limit {
		return nil, badFile(path, "", "has %d bytes, and such a file has at most %d", info.Size(), limit)
	}
	if err = check(path, info); err != nil {
		return nil, err
	}
	data := make([]byte, info.Size())
	if n, err := f.ReadAt(data, 0); n < len(data) {
		return nil, badFile(path, "", "cannot be read: %s", reason(err))
	}
	return data, nil
}

// reason returns an error's text without the prefix "x509: " and without the file's path. The
// caller adds the path itself, and it should not appear twice.
func reason(err error) string {
	if p, ok := errors.AsType[*fs.PathError](err); ok {
		err = p.Err
	} else if l, ok := errors.AsType[*os.LinkError](err); ok {
		err = l.Err
	}
	return strings.TrimPrefix(err.Error(), "x509: ")
}
