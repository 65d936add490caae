package delivery

// This file is about the private keys that are on the holders' machines already.

import (
	"bytes"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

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
		chain, err = parseCertificates([]byte(text))
	}
	var pair tls.Certificate
	if err == nil {
		pair, err = tls.X509KeyPair(certrules.EncodePEM(chain...), []byte(strings.ReplaceAll(text, byteOrderMark, "")))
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
		chain, unreadable := parseCertificates([]byte(section.text))
		if unreadable != nil || slices.Contains(named, i.placeOf(section.argument)) {
			continue
		}
		hasSameKey := bytes.Equal(chain[0].RawSubjectPublicKeyInfo, i.installed.leaf().RawSubjectPublicKeyInfo)
		if hasSameKey && !hasExpired(chain[:1]) {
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

// checkTakesNoSharedKey is for tidal's own authority. tls.sign has signed for the present key if that is shared.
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
