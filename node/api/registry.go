package api

import (
	"strings"
	"time"
)

// MaxEnrolled is the maximum number of enrolled keys and open tokens in a cluster.
const MaxEnrolled = 10_000

// Registry is the response of GET /v1/certs/registry.
type Registry struct {
	Trust    *SignedTrust `json:"trust,omitempty"` // nil unless certificates are automatic
	Stale    bool         `json:"stale,omitempty"` // no quorum has confirmed the answer
	Issuers  []Issuer     `json:"issuers"`
	Enrolled []Enrolment  `json:"enrolled"`
	// CutOff lists the members whose certificates are revoked. Each needs a token.
	CutOff []string `json:"cut_off,omitempty"`
	// PrunedUntil is the time before which a key may have been revoked although the list lacks it.
	PrunedUntil time.Time `json:"pruned_until,omitzero"`
}

// MaxPastEntries is the maximum number of entries in one PastRegistry.
const MaxPastEntries = 100

// PastRegistry is a part of the registry in a backup: the body of POST /v1/certs/past.
type PastRegistry struct {
	Time        time.Time    `json:"time"`                   // at which it was read
	PrunedUntil time.Time    `json:"pruned_until,omitzero"`  // as in Registry
	Life        int64        `json:"life_seconds,omitempty"` // as in Trust
	Revoked     []Revocation `json:"revoked,omitempty"`
	Issuers     []Issuer     `json:"issuers,omitempty"`
	Enrolled    []Enrolment  `json:"enrolled,omitempty"`
}

// NameChange changes the names in the automatic certificates of nodes: the body of POST /v1/certs/names.
type NameChange struct {
	Node   string   `json:"node,omitempty"` // "": all nodes
	Add    []string `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// Enrolment is a key that the issuers certify, or an open token, which has no key yet.
type Enrolment struct {
	ID        string    `json:"id,omitempty"`
	Identity  string    `json:"identity"`               // URI in the certificate
	Names     []string  `json:"names,omitempty"`        // host names and addresses of a node
	PublicKey []byte    `json:"public_key,omitempty"`   // DER
	Key       string    `json:"key,omitempty"`          // fingerprint of PublicKey
	Life      int64     `json:"life_seconds,omitempty"` // of its certificates; 0: the cluster's default
	Expires   time.Time `json:"expires,omitzero"`       // of an open token
	Used      time.Time `json:"used,omitzero"`          // a client's enrolment or a later handshake, at most 30 days before its last
	// BeforeRotation is set during a rotation, for a key that was enrolled before it began.
	BeforeRotation bool `json:"before_rotation,omitempty"`
}

// NodeOf returns the node id in the URI of an identity, or "" for a client.
func NodeOf(identity string) string {
	if parts := strings.Split(identity, "/"); len(parts) == 5 && parts[3] == "node" {
		return parts[4]
	}
	return ""
}

// TokenOrder is the body of POST /v1/certs/tokens.
type TokenOrder struct {
	Identity  string   `json:"identity"`               // spiffe://CLUSTER/node/ID or spiffe://CLUSTER/role/ROLE/NAME
	Names     []string `json:"names,omitempty"`        // of a node, besides the host of Advertise
	Advertise string   `json:"advertise,omitempty"`    // URL of a node
	Life      int64    `json:"life_seconds,omitempty"` // of the certificates; 0: the cluster's default
	TTL       int64    `json:"ttl_seconds,omitempty"`  // of the token; 0: one hour
	Endpoints []string `json:"endpoints,omitempty"`    // where the token is redeemed; none: the members' addresses
}

// Token is the response of POST /v1/certs/tokens. The cluster keeps only a hash of its secret.
type Token struct {
	Token    string    `json:"token"`
	Identity string    `json:"identity"`
	Expires  time.Time `json:"expires"`
}

// Redemption is the body of POST /v1/certs/enrol.
type Redemption struct {
	Secret  []byte `json:"secret"`  // from the token
	Request []byte `json:"request"` // a signing request in DER, which proves possession of the key
	// Replaces asks to revoke the holder's former key. It is a signing request of that key, whose common name is the
	// fingerprint of the new key.
	Replaces []byte `json:"replaces,omitempty"`
}
