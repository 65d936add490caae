package api

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// MaxTrust is the maximum size of a signed trust record in JSON, in bytes.
const MaxTrust = 128 << 10

// Trust is the trust record of a cluster with automatic certificates: the authorities that nodes and clients accept.
// Certificates are in DER.
type Trust struct {
	Cluster string   `json:"cluster"`
	Number  uint64   `json:"number"`            // rises with each record; a lower one is never accepted
	Life    int64    `json:"life_seconds"`      // default lifetime of a certificate
	Roots   [][]byte `json:"roots"`             // the trust bundle
	Issuers [][]byte `json:"issuers"`           // certificates of the nodes' issuer keys
	Revoked []string `json:"revoked,omitempty"` // fingerprints of stolen node and issuer keys
	// Successions lead from former roots to the one that signed this record.
	Successions []Succession `json:"successions,omitempty"`
	// Bridge is the issuers' root, signed by the root before it. Nodes send it with their certificates, so that a
	// client with the former bundle still verifies them.
	Bridge []byte `json:"bridge,omitempty"`
}

// Lifetime returns the default lifetime of a certificate.
func (t *Trust) Lifetime() time.Duration { return time.Duration(t.Life) * time.Second }

// RenewalInterval returns the time between two checks for a new trust record, by the holder of a certificate with that
// lifetime.
func RenewalInterval(life time.Duration) time.Duration {
	return min(max(life/10, time.Second), time.Minute)
}

// Succession is a root's statement that another root has replaced it.
type Succession struct {
	Old       []byte `json:"old"`
	New       []byte `json:"new"`
	Signature []byte `json:"signature"` // of Message, by the old root
}

// Message returns the bytes that the old root signs.
func (s *Succession) Message() []byte { return slices.Concat([]byte("tidal succession\n"), s.New) }

// SignedTrust is a trust record with the signature of a root: the body of PUT /v1/certs/trust.
type SignedTrust struct {
	Record    []byte `json:"record"`    // a Trust in JSON
	Signature []byte `json:"signature"` // of Message: ECDSA with SHA-256
}

// Message returns the bytes that the root signs.
func (s *SignedTrust) Message() []byte {
	return slices.Concat([]byte("tidal trust record\n"), s.Record)
}

// Decode returns the record. It does not verify the signature.
func (s *SignedTrust) Decode() (t Trust, _ error) {
	if err := json.Unmarshal(s.Record, &t); err != nil {
		return Trust{}, fmt.Errorf("the trust record is not valid: %w", err)
	}
	return t, nil
}

// IssuerKey is the response of POST /v1/node/issuer.
type IssuerKey struct {
	Node      string `json:"node"`
	PublicKey []byte `json:"public_key"` // DER
}

// The states of an issuer.
const (
	IssuerActive  = "active"  // it signs
	IssuerDown    = "down"    // its node is down
	IssuerAbsent  = "absent"  // its node is not a member
	IssuerRetired = "retired" // it has stopped signing, and its certificates stay valid
)

// Issuer describes a node's issuer key that is not revoked.
type Issuer struct {
	Node     string    `json:"node"`
	Key      string    `json:"key"` // fingerprint
	State    string    `json:"state"`
	RevokeAt time.Time `json:"revoke_at,omitzero"` // of a retired issuer
}

// Renewal is the response of GET /v1/certs/keys/{fingerprint}.
type Renewal struct {
	Chain     string      `json:"chain"`  // PEM: the content of tls.crt
	Bundle    string      `json:"bundle"` // PEM: the content of bundle.crt
	Trust     SignedTrust `json:"trust"`
	Retired   []string    `json:"retired,omitempty"` // fingerprints of the record's issuer keys that must not be used
	Endpoints []string    `json:"endpoints"`         // addresses of members, issuers first
}

// RenewalStatus describes the automatic certificate of a node.
type RenewalStatus struct {
	Trust    uint64    `json:"trust"`               // number of the node's trust record
	IssuedBy string    `json:"issued_by,omitempty"` // node that signed the certificate in use; "" for the operator's authority
	Root     string    `json:"root,omitempty"`      // fingerprint of the root above that issuer
	Next     time.Time `json:"next,omitzero"`       // time of the next renewal
	Issuer   bool      `json:"issuer"`              // the node signs certificates
	Problem  string    `json:"problem,omitempty"`   // why the last renewal failed
	Issuers  int       `json:"issuers,omitempty"`   // number of members that may sign
	Unsaved  string    `json:"unsaved,omitempty"`   // why the certificate in use is only in memory
}
