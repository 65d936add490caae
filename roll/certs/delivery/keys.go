package delivery

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"tidal/pki/certchain"
	"tidal/pki/certrules"
)

// errUnusableKey marks a key that tidal has read, and cannot use. For example, it may have a passphrase.
var errUnusableKey = errors.New("tidal cannot use the key")

// readPair fetches the holder's key, and joins it with a chain. A nil chain stands for the installed one. The key
// stays in memory.
func (h holder) readPair(ctx context.Context, chain []*x509.Certificate) (tls.Certificate, error) {
	text, err := h.run(ctx, command("cat", h.CertFiles[0]), "echo", command("cat", h.KeyFiles[0]))
	if err != nil { // The message may quote the end of the output.
		return tls.Certificate{}, errors.New(regexp.MustCompile(`[A-Za-z0-9+/=]{16,}`).ReplaceAllString(err.Error(), "…"))
	}

	if chain == nil {
		chain, err = certchain.Parse([]byte(text))
	}
	var pair tls.Certificate
	if err == nil {
		pair, err = tls.X509KeyPair(certrules.EncodePEM(chain...), []byte(strings.ReplaceAll(text, certchain.ByteOrderMark, "")))
	}
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("%w in %s: %w", errUnusableKey, h.placeOf(h.KeyFiles[0]), err)
	}
	return pair, nil
}

func (i *inspection) requestForPresentKey(ctx context.Context) (signingRequest, error) {
	pair, err := i.readPair(ctx, i.installed.chains[0])
	if err != nil {
		return signingRequest{}, err
	}
	key, canSign := pair.PrivateKey.(crypto.Signer)
	if !canSign {
		return signingRequest{}, errUnusableKey
	}
	return requestForKey(i.installed.leaf(), key)
}

// otherUserOfKey returns the place of a certificate that the recipe does not name, and that would lose its key if the
// holder got a new one. It returns "" if the folders of the holder's files have none.
func (i *inspection) otherUserOfKey(ctx context.Context) (string, error) {
	var folders []string
	for _, name := range slices.Concat(i.CertFiles, i.KeyFiles) {
		folders = append(folders, path.Dir(name))
	}
	slices.Sort(folders)

	output, err := i.run(ctx, command(slices.Concat([]string{"show_neighbours", i.KeyFiles[0]}, slices.Compact(folders))...))
	if err != nil {
		return "", err
	}

	named := namedPlaces(holdersOf(i.cluster))
	for _, section := range sectionsOf(output) {
		chain, unreadable := certchain.Parse([]byte(section.text))
		if unreadable != nil || slices.Contains(named, i.placeOf(section.argument)) {
			continue
		}
		hasSameKey := bytes.Equal(chain[0].RawSubjectPublicKeyInfo, i.installed.leaf().RawSubjectPublicKeyInfo)
		if hasSameKey && !certchain.HasExpired(chain[:1]) {
			return i.placeOf(section.argument), nil
		}
	}
	return "", nil
}

func (i *inspection) refuseNewKey(otherUser string) error {
	hint := "move that file away if nothing reads it; otherwise give it a copy of the key, with its name and the ending .key, and let its program use that"
	return refusef(hint, "a new key for %s would not fit the certificate in %s, which has the same key", i, otherUser)
}

// checkKeyIsFree refuses to replace a key that another certificate uses.
func (i *inspection) checkKeyIsFree(ctx context.Context) error {
	otherUser, err := i.otherUserOfKey(ctx)
	if err != nil || otherUser == "" {
		return err
	}
	return i.refuseNewKey(otherUser)
}

func (c *comparison) getsAnotherKey() bool {
	return c.want.chain != nil && !bytes.Equal(c.want.chain[0].RawSubjectPublicKeyInfo, c.installed.leaf().RawSubjectPublicKeyInfo)
}

// checkTakesNoSharedKey refuses a new key from tidal's own authority if another certificate uses the present one. Under
// tls.sign, keepsKey has seen to that before the signing.
func (c *comparison) checkTakesNoSharedKey(ctx context.Context) error {
	if !c.folder.hasAuthority() || !c.getsAnotherKey() {
		return nil
	}
	return c.checkKeyIsFree(ctx)
}

// keepsKey reports whether tls.sign is to sign for the holder's present key. It fails if the operator demands a new one then.
func (s *System) keepsKey(ctx context.Context, found *inspection, demandsNewKey bool) (bool, error) {
	if found.KeepsKey && demandsNewKey {
		return false, refusef("leave out --rekey, or take keep_key out of the recipe", "the recipe keeps the key of %s", found)
	}
	if found.KeepsKey {
		return true, nil
	}

	otherUser, err := found.otherUserOfKey(ctx)
	switch {
	case err != nil || otherUser == "":
		return false, err
	case demandsNewKey:
		return false, found.refuseNewKey(otherUser)
	}
	s.Notef("note: %s keeps its key, because the certificate in %s has that key too", found, otherUser)
	return true, nil
}

// These are the types of the PEM blocks in a key's file that tidal can replace.
const (
	blockPKCS8        = "PRIVATE KEY"
	blockRSA          = "RSA PRIVATE KEY"
	blockEC           = "EC PRIVATE KEY"
	blockECParameters = "EC PARAMETERS" // `openssl ecparam` writes it before the key, which repeats its content.
)

// These are the object identifiers of the extensions that a request repeats.
const (
	extensionKeyUsage         = "2.5.29.15"
	extensionNames            = "2.5.29.17"
	extensionBasicConstraints = "2.5.29.19"
	extensionExtendedKeyUsage = "2.5.29.37"
)

// signingRequest asks for the successor of a certificate.
type signingRequest struct {
	text       string // This is the request in PEM.
	privateKey []byte // This is the new key in PEM, or nil if the present one stays.
	publicKey  []byte // It has the form of a certificate's RawSubjectPublicKeyInfo.
}

// newSigningRequest makes a request for a new key, of the same type and encoding as the installed one.
func newSigningRequest(installed installedFiles) (signingRequest, error) {
	present := installed.leaf()
	key, err := newKeyLike(present.PublicKey)
	if err != nil {
		return signingRequest{}, err
	}
	privateKey, err := encodeKey(key, installed.keyBlocks)
	if err != nil {
		return signingRequest{}, err
	}

	request, err := requestForKey(present, key)
	request.privateKey = privateKey
	return request, err
}

// requestForKey requests the subject, names and usages of the present certificate, byte for byte.
func requestForKey(present *x509.Certificate, key crypto.Signer) (signingRequest, error) {
	publicKey, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return signingRequest{}, err
	}

	repeated := []string{extensionKeyUsage, extensionNames, extensionExtendedKeyUsage}
	// Some policies demand CA:FALSE. A request never asks for the rights of an authority.
	if !present.IsCA {
		repeated = append(repeated, extensionBasicConstraints)
	}

	template := &x509.CertificateRequest{RawSubject: present.RawSubject}
	for _, extension := range present.Extensions {
		if slices.Contains(repeated, extension.Id.String()) {
			template.ExtraExtensions = append(template.ExtraExtensions, extension)
		}
	}
	encoded, err := x509.CreateCertificateRequest(rand.Reader, template, key)
	if err != nil {
		return signingRequest{}, err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: encoded})
	return signingRequest{text: string(text), publicKey: publicKey}, nil
}

func newKeyLike(present crypto.PublicKey) (crypto.Signer, error) {
	switch present := present.(type) {
	case *rsa.PublicKey:
		return rsa.GenerateKey(rand.Reader, present.N.BitLen())
	case *ecdsa.PublicKey:
		return ecdsa.GenerateKey(present.Curve, rand.Reader)
	case ed25519.PublicKey:
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	}
	return nil, errors.New("its key is neither RSA, ECDSA nor Ed25519")
}

// encodeKey keeps the encoding of the present files, because some programs read only one. It refuses files
// that have more than a plain key, such as a passphrase or a certificate, because that would be lost.
func encodeKey(key crypto.Signer, presentBlocks []string) ([]byte, error) {
	for _, blockType := range presentBlocks {
		if blockType == "" {
			return nil, errors.New("the file of its key is not in the format PEM")
		}
		if !slices.Contains([]string{blockPKCS8, blockRSA, blockEC, blockECParameters}, blockType) {
			return nil, fmt.Errorf("the file of its key has a block %q, and tidal writes only a key without a passphrase", blockType)
		}
	}

	rsaKey, isRSA := key.(*rsa.PrivateKey)
	ecKey, isEC := key.(*ecdsa.PrivateKey)
	var block pem.Block
	var err error
	switch {
	case isRSA && slices.Contains(presentBlocks, blockRSA):
		block.Type = blockRSA
		block.Bytes = x509.MarshalPKCS1PrivateKey(rsaKey)
	case isEC && slices.Contains(presentBlocks, blockEC):
		block.Type = blockEC
		block.Bytes, err = x509.MarshalECPrivateKey(ecKey)
	default:
		block.Type = blockPKCS8
		block.Bytes, err = x509.MarshalPKCS8PrivateKey(key)
	}
	return pem.EncodeToMemory(&block), err
}
