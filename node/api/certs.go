package api

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
)

// Length limits of a certificate's serial number, in hex digits. Shorter serials are padded with
// leading zeros. X.509 allows 20 bytes.
const (
	MinSerial = 32
	MaxSerial = 40
)

// MaxRevoked is the maximum number of revocations that only a rotation ends. Those of enrolled keys do not count.
const MaxRevoked = 10_000

// Certificates describes the certificates that a node uses.
type Certificates struct {
	// Condemned means that a deferred revocation covers the node's certificate.
	Condemned bool `json:"condemned,omitempty"`
	// Names are the host names and addresses in the certificate.
	Names []string `json:"names,omitempty"`

	Serial    string    `json:"serial"`            // in hex
	Key       string    `json:"key,omitempty"`     // as in Revocation
	Identity  string    `json:"identity"`          // URI in the certificate
	Issuer    string    `json:"issuer,omitempty"`  // fingerprint of the signing certificate
	Issuers   []string  `json:"issuers,omitempty"` // serials of all issuers, up to the root
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"` // earliest expiry in the chain
	Due       bool      `json:"due"`       // less than a third of the lifetime is left
	Roots     []Root    `json:"roots"`     // trusted roots
	Since     time.Time `json:"since"`     // time at which the certificates in use were loaded
	Revoked   uint64    `json:"revoked"`   // number of revoked certificates that the node refuses
	Taken     uint64    `json:"taken"`     // number of successful loads, including the first
	Failed    uint64    `json:"failed"`    // number of failed loads
	// Problem is the reason that the current files cannot be used; the previous certificates stay in
	// use. It is "" if the files match the certificates in use.
	Problem string `json:"problem,omitempty"`
	// Configured lists the certificate file and the trust bundle that the node's configuration names.
	// It is absent if the certificate is automatic.
	Configured []ConfiguredFile `json:"configured,omitempty"`
}

// The settings that name a ConfiguredFile.
const (
	SettingCert = "tls.cert"
	SettingCA   = "tls.ca"
)

// ConfiguredFile is a public file with which a node would start on an empty data directory.
type ConfiguredFile struct {
	Setting string `json:"setting"` // tls.cert or tls.ca
	Path    string `json:"path"`
	// Outdated means that the node uses a delivered file instead, which is only in its data directory.
	Outdated bool `json:"outdated,omitempty"`
	// Problem is the reason that the last delivery has not updated the file.
	Problem string `json:"problem,omitempty"`
}

// OutdatedFiles returns the configured files that lack the certificates in use.
func (c *Certificates) OutdatedFiles() []ConfiguredFile {
	return slices.DeleteFunc(slices.Clone(c.Configured), func(f ConfiguredFile) bool { return !f.Outdated })
}

// Root is an authority that a node trusts.
type Root struct {
	Fingerprint string    `json:"fingerprint"` // SHA-256 of the certificate, hex
	Subject     string    `json:"subject"`
	NotAfter    time.Time `json:"not_after"`
}

// CertConns counts a node's open connections that have the same certificates at
// their two ends.
type CertConns struct {
	Own      string    `json:"own"`                // serial that this node presented; "" if unknown
	Peer     string    `json:"peer,omitempty"`     // serial that the other side presented; "" if none
	Identity string    `json:"identity,omitempty"` // of the other side
	NotAfter time.Time `json:"not_after,omitzero"` // expiry of the other side's certificate
	Count    int       `json:"count"`
}

// SortCertConns sorts by the other side's identity, then by serials.
//
// Deprecated: internal to tidal.
func SortCertConns(all []CertConns) {
	slices.SortFunc(all, func(a, b CertConns) int {
		return cmp.Or(cmp.Compare(a.Identity, b.Identity), cmp.Compare(a.Peer, b.Peer), cmp.Compare(a.Own, b.Own))
	})
}

// Revocation is a certificate or a key that the cluster refuses: the body of
// POST /v1/certs/revoked. It has a serial, a key or both.
type Revocation struct {
	Serial string `json:"serial"`           // in hex
	Reason string `json:"reason,omitempty"` // free text, at most 200 bytes
	By     string `json:"by,omitempty"`     // operator's name; defaults to the client's name
	// Key is the SHA-256 of a public key's DER SubjectPublicKeyInfo, in hex. Every certificate of that
	// key is refused. It needs feature level 3.
	Key string `json:"key,omitempty"`
	// Deferred means that the revocation takes effect once no member depends on the certificate. A node with an
	// automatic certificate replaces such a key by itself. It needs feature level 4.
	Deferred bool `json:"deferred,omitempty"`
	// Life is set in the list if the entry ends without a rotation: it is the lifetime of the key's certificates. Until
	// is that end, from the time when every issuer knows of the entry.
	Life  int64     `json:"life_seconds,omitempty"`
	Until time.Time `json:"until,omitzero"`
}

// RevocationList is the response of GET /v1/certs/revoked.
type RevocationList struct {
	Revoked []Revocation `json:"revoked"` // those without a key sorted by serial, then the others by key
}

// Covers reports whether the revocation refuses a certificate with that serial and key.
func (r *Revocation) Covers(serial, key string) bool {
	return (r.Serial != "" && r.Serial == serial) || (r.Key != "" && r.Key == key)
}

// Check returns a bad-request error if the revocation is invalid.
func (r *Revocation) Check() error {
	switch {
	case r.Key != "" && (len(r.Key) != 64 || strings.Trim(r.Key, "0123456789abcdef") != ""):
		return &Error{
			Code: CodeBadRequest, Message: fmt.Sprintf("key %q is not a SHA-256 in 64 digits of lower-case hex", clip.Input(r.Key)),
			Hint: "tidal certs check -o json shows keys; tidal certs revoke takes the certificate's file",
		}
	case (r.Serial != "" || r.Key == "") && (len(r.Serial) < MinSerial || len(r.Serial) > MaxSerial || strings.Trim(r.Serial, "0123456789abcdef") != ""):
		return &Error{
			Code: CodeBadRequest, Message: fmt.Sprintf("serial %q is not %d to %d digits of lower-case hex", clip.Input(r.Serial), MinSerial, MaxSerial),
			Hint: "tidal certs check shows serials; tidal certs revoke takes the certificate's file",
		}
	case r.Life < 0:
		return &Error{Code: CodeBadRequest, Message: "the lifetime is negative"}
	case len(r.Reason) > 200 || len(r.By) > 200:
		return &Error{Code: CodeBadRequest, Message: "the reason and the name have at most 200 bytes"}
	}
	return nil
}

// Delivery holds new public files for one node: the body of PUT /v1/node/certs. It has one or both.
type Delivery struct {
	Bundle string `json:"bundle,omitempty"` // the roots to trust, PEM
	Chain  string `json:"chain,omitempty"`  // a certificate for the node's key and its intermediates, PEM
}

// Check returns a bad-request error if the delivery is empty or holds a private key.
func (d *Delivery) Check() error {
	switch {
	case d.Bundle == "" && d.Chain == "":
		return &Error{Code: CodeBadRequest, Message: "the delivery has neither a bundle nor a chain"}
	case strings.Contains(d.Bundle, "PRIVATE KEY") || strings.Contains(d.Chain, "PRIVATE KEY"):
		return &Error{Code: CodeBadRequest, Message: "the delivery holds a private key, and nodes take only certificates", Hint: "replace that key, since it has left its machine"}
	}
	return nil
}

// The phases of a rotation, which replaces one certificate authority with another.
const (
	RotateTrust  = "trust"  // every node adds the new root to its trusted roots
	RotateIssue  = "issue"  // every node switches to a certificate under the new root
	RotateSoak   = "soak"   // connections made under the old root are replaced
	RotateDrop   = "drop"   // every node stops trusting the old root
	RotateDone   = "done"   // the rotation is complete
	RotateUndo   = "undo"   // nodes return to the old root
	RotateUndone = "undone" // the rollback is complete
)

// Rotation is the progress of replacing one authority with another: the body of PUT
// /v1/certs/rotation.
type Rotation struct {
	Old   string `json:"old"`          // fingerprint of the old root
	New   string `json:"new"`          // fingerprint of the new root
	Phase string `json:"phase"`        // "" if the cluster never had a rotation
	By    string `json:"by,omitempty"` // operator of the last step; defaults to the client's name
}

// Active reports whether the rotation is in progress.
func (r *Rotation) Active() bool {
	return r.Phase != "" && r.Phase != RotateDone && r.Phase != RotateUndone
}

// Follows reports whether a phase may follow another of the same rotation.
func Follows(phase, next string) bool {
	switch next {
	case RotateIssue:
		return phase == RotateTrust
	case RotateSoak:
		return phase == RotateIssue
	case RotateDrop:
		return phase == RotateSoak
	case RotateDone:
		return phase == RotateDrop
	case RotateUndo:
		return phase == RotateTrust || phase == RotateIssue || phase == RotateSoak
	case RotateUndone:
		return phase == RotateUndo
	}
	return false
}

// Check returns a bad-request error if the rotation is invalid.
func (r *Rotation) Check() error {
	for _, f := range []string{r.Old, r.New} {
		if len(f) != 64 || strings.Trim(f, "0123456789abcdef") != "" {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%q is not the SHA-256 fingerprint of a root, in 64 digits of lower-case hex", clip.Input(f))}
		}
	}
	switch {
	case r.Old == r.New:
		return &Error{Code: CodeBadRequest, Message: "the old and the new root are the same"}
	case r.Phase != RotateTrust && !Follows(RotateTrust, r.Phase) && !Follows(RotateIssue, r.Phase) && !Follows(RotateSoak, r.Phase) &&
		!Follows(RotateDrop, r.Phase) && !Follows(RotateUndo, r.Phase):
		return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%q is not a phase of a rotation", clip.Input(r.Phase)), Hint: "use trust, issue, soak, drop, done, undo or undone"}
	case len(r.By) > 200:
		return &Error{Code: CodeBadRequest, Message: "the name has at most 200 bytes"}
	}
	return nil
}
