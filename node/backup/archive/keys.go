package archive

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"filippo.io/age"

	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
)

// AgeMagic begins every file that age has encrypted.
const AgeMagic = "age-encryption.org/"

const maxKeyFile = 1 << 20

// Errors of encrypted data.
var (
	ErrEncrypted     = errors.New("it is encrypted")
	ErrWrongIdentity = errors.New("it is encrypted for another key")
)

// Recipients are the public keys for which data is encrypted. Without any, it is not encrypted.
type Recipients []age.Recipient

// Identities are the private keys that decrypt.
type Identities []age.Identity

// ParseRecipients parses public keys. Its errors never quote the input, which could be a private
// key given by mistake.
func ParseRecipients(texts []string) (all Recipients, _ error) {
	for _, text := range texts {
		if strings.Contains(strings.ToUpper(text), "AGE-SECRET-KEY") {
			return nil, errors.New("it is a private key, which belongs on no server")
		}
		parsed, err := age.ParseRecipients(strings.NewReader(strings.TrimSpace(text)))
		if err != nil {
			return nil, errors.New("it is not a public key such as age1ql3z…; ssh keys are not taken, and a file of keys goes in as \"$(cat FILE)\"")
		}
		all = append(all, parsed...)
	}
	_, err := all.Encrypt(io.Discard) // age refuses some combinations of key types
	return all, err
}

// ReadIdentities reads files of private keys, which may be pipes.
func ReadIdentities(paths []string) (all Identities, _ error) {
	for _, path := range paths {
		if strings.Contains(strings.ToUpper(path), "AGE-SECRET-KEY") {
			return nil, errors.New("it takes the name of a file, not the key")
		}
		f, err := os.Open(path)
		if err != nil && path == "-" {
			return nil, errors.New("standard input is named /dev/stdin here")
		}
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(io.LimitReader(f, maxKeyFile))
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		parsed, err := parseIdentities(text)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, parsed...)
	}
	return all, nil
}

// parseIdentities extracts the private keys from a text. It tolerates the changes that editors and
// password managers make, such as a byte order mark, extra white space or lower case.
func parseIdentities(text []byte) (Identities, error) {
	var keys []string
	for word := range strings.FieldsSeq(strings.ToUpper(string(usertext.Decode(text)))) {
		if strings.HasPrefix(word, "AGE-SECRET-KEY-") {
			keys = append(keys, word)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("it has no private key, which is a line that begins with AGE-SECRET-KEY-")
	}
	parsed, err := age.ParseIdentities(strings.NewReader(strings.Join(keys, "\n")))
	if err != nil {
		return nil, errors.New("its private key is incomplete or has a typing error")
	}
	return parsed, nil
}

// GenerateKey writes a new private key into a new file, as age-keygen does, and returns the public
// key.
func GenerateKey(path string, now time.Time) (public string, _ error) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return "", err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, files.Private)
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(f, "# created: %s\n# public key: %s\n%s\n", now.UTC().Format(time.RFC3339), key.Recipient(), key)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(path))
	}
	return key.Recipient().String(), files.SyncDir(filepath.Dir(path))
}

// Encrypt returns a writer that encrypts into w. Its Close completes the data, and leaves w open.
func (r Recipients) Encrypt(w io.Writer) (io.WriteCloser, error) {
	if len(r) == 0 {
		return unencrypted{w}, nil
	}
	return age.Encrypt(w, r...)
}

type unencrypted struct{ io.Writer }

func (unencrypted) Close() error { return nil }

// names returns enough of each public key to recognise it.
func (r Recipients) names() (names []string) {
	for _, recipient := range r {
		if key, ok := recipient.(fmt.Stringer); ok {
			names = append(names, fmt.Sprintf("%.16s", key))
		}
	}
	return names
}

// extension returns the file extension of objects: ".age" if they are encrypted, and ".gz" otherwise.
func (r Recipients) extension() string {
	if len(r) == 0 {
		return ".gz"
	}
	return ".age"
}

// Decrypt returns the plain content of r, which need not be encrypted.
func (ids Identities) Decrypt(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	switch start, err := in.Peek(len(AgeMagic)); {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case string(start) != AgeMagic:
		return in, nil
	case len(ids) == 0:
		return nil, ErrEncrypted
	}
	plain, err := age.Decrypt(in, ids...)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, ErrWrongIdentity
	}
	return plain, err
}
