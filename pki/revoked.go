package pki

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"tidal/pki/certrules"
	"tidal/pki/internal/pemfile"
)

func setOf(all []string) *map[string]bool {
	set := make(map[string]bool, len(all))
	for _, s := range all {
		set[s] = true
	}
	return &set
}

// Revoke replaces the list of revoked serial numbers (hex), effective from the next handshake.
// Revoking an issuer revokes all certificates that it signed.
func (k *Keypair) Revoke(serials []string) { k.revoked.Store(setOf(serials)) }

// RevokeKeys replaces the list of revoked public keys, given as fingerprints (see certrules.Fingerprint).
// Every certificate for one of these keys is then revoked, as with Revoke.
func (k *Keypair) RevokeKeys(keys []string) { k.revokedKeys.Store(setOf(keys)) }

// Refuses reports whether a serial number or a key is revoked.
func (k *Keypair) Refuses(serial, key string) bool {
	serials := k.revoked.Load()
	keys := k.revokedKeys.Load()
	if serials != nil && (*serials)[serial] {
		return true
	}
	return keys != nil && (*keys)[key]
}

// refuses reports whether a certificate is revoked, by its serial number or by its key.
func (k *Keypair) refuses(c *x509.Certificate) bool { return k.Refuses(Serial(c), certrules.KeyOf(c)) }

// Revoked returns an error if the peer's certificate or one of its issuers is revoked.
func (k *Keypair) Revoked(cs *tls.ConnectionState) error {
	nothingRevoked := k.revoked.Load() == nil && k.revokedKeys.Load() == nil
	if nothingRevoked || len(cs.PeerCertificates) == 0 {
		return nil
	}
	if i := slices.IndexFunc(cs.PeerCertificates, k.refuses); i >= 0 {
		return fmt.Errorf("the certificate %s, serial %s, was revoked", uriOf(cs.PeerCertificates[0]), Serial(cs.PeerCertificates[i]))
	}

	// Peers do not send their roots, so a revoked root shows up only in the verified chains. The
	// peer is accepted if one of those chains has no revoked certificate. A chain does not count if
	// one of its authorities may not sign the peer's identity, for example because it belongs to
	// another cluster.
	id, err := identityOf(cs.PeerCertificates[0])
	var revokedSerial string
	for _, chain := range cs.VerifiedChains {
		if err == nil && checkSigners(id, chain) != nil {
			continue
		}
		i := slices.IndexFunc(chain, k.refuses)
		if i < 0 {
			return nil
		}
		revokedSerial = Serial(chain[i])
	}

	if revokedSerial != "" {
		return fmt.Errorf("an issuer of the certificate %s, serial %s, was revoked", uriOf(cs.PeerCertificates[0]), revokedSerial)
	}
	return nil
}

// revokedRecord is a line of revoked.jsonl, a key that the directory never signs again, or one revoked certificate.
type revokedRecord struct {
	Key    string    `json:"key"`              // see certrules.Fingerprint
	Serial string    `json:"serial,omitempty"` // only without a key
	Time   time.Time `json:"time"`
}

func (r revokedRecord) name() string { return cmp.Or(r.Key, r.Serial) }

// RecordRevoked records in a directory that the keys with these fingerprints are revoked (see
// certrules.Fingerprint). They are never signed there again, and Survey reports their certificates as
// revoked. It is idempotent.
func RecordRevoked(ctx context.Context, dir string, keys []string, now time.Time) error {
	var records []revokedRecord
	for _, key := range keys {
		records = append(records, revokedRecord{Key: key})
	}
	return appendRevoked(ctx, dir, records, now)
}

// RecordRevokedSerials records in a directory that the certificates with these serial numbers are revoked, although
// their keys are not. It is idempotent.
func RecordRevokedSerials(ctx context.Context, dir string, serials []string, now time.Time) error {
	var records []revokedRecord
	for _, serial := range serials {
		records = append(records, revokedRecord{Serial: serial})
	}
	return appendRevoked(ctx, dir, records, now)
}

// appendRevoked adds the records that revoked.jsonl lacks.
func appendRevoked(ctx context.Context, dir string, records []revokedRecord, now time.Time) error {
	r := newRun(ctx, directory{path: dir}, Plan{}, now)
	_, err := r.work(func() error {
		var lines []byte
		for _, record := range records {
			if r.revoked[record.name()] {
				continue
			}
			r.revoked[record.name()] = true
			record.Time = r.now
			line, err := json.Marshal(record)
			if err != nil {
				return err
			}
			lines = append(append(lines, line...), '\n')
		}
		if len(lines) > 0 {
			r.writes = append(r.writes, write{path: revokedFile, mode: certMode, data: lines, appends: true})
		}
		return nil
	})
	return err
}

// revokedKeys returns the keys and serial numbers in the directory's revoked.jsonl.
func (d directory) revokedKeys() (map[string]bool, error) {
	records, err := readLog[revokedRecord](d.join(revokedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	keys := map[string]bool{}
	for _, r := range records {
		keys[r.name()] = true
	}
	return keys, nil
}

// readLog returns the records in a file of JSON lines. It skips lines that it cannot parse, because
// a killed run may have left an incomplete one.
func readLog[T serialRecord | revokedRecord](path string) ([]T, error) {
	text, err := readRegular(path, anyMode, maxSerials)
	if err != nil {
		return nil, err
	}
	var all []T
	for line := range bytes.Lines(pemfile.DecodeText(text)) {
		var record T
		if json.Unmarshal(line, &record) == nil {
			all = append(all, record)
		}
	}
	return all, nil
}

// refuseRevoked returns an error if the directory must not sign a key.
func (r *run) refuseRevoked(o subject, pub crypto.PublicKey) error {
	spki, err := x509.MarshalPKIXPublicKey(pub)
	if err != nil || !r.revoked[certrules.Fingerprint(spki)] {
		return err
	}
	return refusal(rekeyHint(o), "the key of %s was revoked, and gets no new certificate", o)
}

// skipRevoked reports whether a certificate's key is revoked. If so, it lists the certificate as
// revoked in the run's report.
func (r *run) skipRevoked(o subject, c *x509.Certificate) bool {
	if !r.revoked[certrules.KeyOf(c)] {
		return false
	}
	r.add(o.kind, o.name, string(StateRevoked), o.folder()+"/tls.crt", c)
	return true
}

func rekeyHint(o subject) string {
	return "tidal certs renew " + certrules.RenewalName(o.kind, o.name) + " --rekey gives it a new key; if it is gone for good, delete its folder"
}
