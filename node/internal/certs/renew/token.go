package renew

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net/url"
	"strings"

	"tidal/node/internal/format/wire"
	"tidal/pki/certrules"
)

// tokenPrefix names the format, and lets scanners for leaked secrets find a token.
const tokenPrefix = "tidal1_"

// Limits of a token.
const (
	MaxToken     = 4096 // bytes of its text
	MaxEndpoints = 8
	maxURL       = 300
)

// ErrToken is wrapped by the errors of ParseToken. They never quote the text, which may hold the secret.
var ErrToken = errors.New("this is not a valid token")

// Token lets one identity enrol one key.
type Token struct {
	Root      [sha256.Size]byte // fingerprint of a root of the cluster
	Secret    [32]byte
	Identity  string
	Advertise string // URL of a node; "" for a client
	Endpoints []string
}

// TokenID returns the name under which the cluster knows a token's secret. The prefix keeps it apart from
// the fingerprint of a key, which is the id of other entries and has a public preimage.
func TokenID(secret []byte) string {
	return certrules.Fingerprint(append([]byte(tokenPrefix), secret...))
}

// Encode returns the token's text.
func (t *Token) Encode() string {
	b := wire.AppendBytes(wire.AppendBytes(nil, t.Root[:]), t.Secret[:])
	b = wire.AppendUvarint(wire.AppendString(wire.AppendString(b, t.Identity), t.Advertise), uint64(len(t.Endpoints)))
	for _, e := range t.Endpoints {
		b = wire.AppendString(b, e)
	}
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// ParseToken is the inverse of Encode. It ignores white space and a byte order mark, which terminals and editors add.
func ParseToken(text string) (Token, error) {
	if len(text) > 2*MaxToken {
		return Token{}, fmt.Errorf("%w: it is longer than %d bytes", ErrToken, MaxToken)
	}
	body, ok := strings.CutPrefix(strings.Join(strings.Fields(strings.TrimPrefix(text, "\ufeff")), ""), tokenPrefix)
	if !ok {
		return Token{}, fmt.Errorf("%w: it does not begin with %s", ErrToken, tokenPrefix)
	}
	b, err := base64.RawURLEncoding.DecodeString(body)
	end := len(b) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return Token{}, fmt.Errorf("%w: it was cut off or changed", ErrToken)
	}
	t, err := readToken(wire.NewReader(b[:end]))
	if err != nil {
		return Token{}, fmt.Errorf("%w: %w", ErrToken, err)
	}
	return t, nil
}

func readToken(r *wire.Reader) (t Token, _ error) {
	if copy(t.Root[:], r.Bytes("root", len(t.Root))) < len(t.Root) || copy(t.Secret[:], r.Bytes("secret", len(t.Secret))) < len(t.Secret) {
		r.Fail("root or secret", "too short")
	}
	t.Identity = r.String("identity", maxURL)
	t.Advertise = r.String("advertise", maxURL)
	for range r.Count("endpoints", 1) {
		t.Endpoints = append(t.Endpoints, r.String("endpoint", maxURL))
	}
	if err := r.Done(); err != nil {
		return Token{}, err
	}
	return t, t.Check()
}

// Check returns an error unless the token's identity and addresses are well formed.
func (t *Token) Check() error {
	switch {
	case ClusterOf(t.Identity) == "" || strings.Trim(t.Identity, "abcdefghijklmnopqrstuvwxyz0123456789:/._-") != "":
		return errors.New("it names no identity")
	case len(t.Endpoints) == 0 || len(t.Endpoints) > MaxEndpoints:
		return fmt.Errorf("it has %d endpoints: want 1 to %d", len(t.Endpoints), MaxEndpoints)
	case t.Advertise != "" && !isEndpoint(t.Advertise):
		return fmt.Errorf("the node's address %q is not of the form https://HOST:PORT", t.Advertise)
	}
	for _, e := range t.Endpoints {
		if !isEndpoint(e) {
			return fmt.Errorf("endpoint %q is not of the form https://HOST:PORT", e)
		}
	}
	return nil
}

func isEndpoint(text string) bool {
	u, err := url.Parse(text)
	return err == nil && len(text) <= maxURL && u.Hostname() != "" && text == "https://"+u.Host
}

// ClusterOf returns the cluster in the URI of an identity, or "".
func ClusterOf(identity string) string {
	rest, ok := strings.CutPrefix(identity, "spiffe://")
	if cluster, _, found := strings.Cut(rest, "/"); ok && found {
		return cluster
	}
	return ""
}
