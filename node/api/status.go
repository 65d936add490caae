package api

import "time"

// Headers of the HTTP API.
const (
	HeaderRouteError  = "Tidal-Route-Error" // routing code of a refusal
	HeaderTimeout     = "Tidal-Timeout"     // the client's timeout, as 1.5s or 250ms
	HeaderLag         = "Tidal-Lag"         // entries that a local read's replica lacks
	HeaderNode        = "Tidal-Node"        // node that answered
	HeaderCluster     = "Tidal-Cluster"     // id of the cluster that answered, or that a request is for
	HeaderOwner       = "Tidal-Owner"       // node that served the request as owner
	HeaderPosition    = "Tidal-Position"    // a position of the table that the sender knows to be committed
	HeaderTTL         = "Tidal-TTL"         // the put's row expires after this time, as 30s
	HeaderLease       = "Tidal-Lease"       // the put's row is deleted when this lease ends
	HeaderIdempotency = "Idempotency-Key"
)

// Lease is the cluster's record of a live incarnation.
type Lease struct {
	Node        string      `json:"node"`
	Incarnation Incarnation `json:"incarnation"`
	Address     string      `json:"address"`
	Version     string      `json:"version"`
	Zone        string      `json:"zone,omitempty"`
	Draining    bool        `json:"draining"`
	// EndsIn is the time until the lease expires unless renewed, in milliseconds. Only the metadata
	// leader reports it, in windows of GET /cluster/status.
	EndsIn *int64 `json:"ends_in_ms,omitempty"`
}

// Member is a node of the cluster, alive or not.
type Member struct {
	Node    string `json:"node"`
	Disk    DiskID `json:"disk"`
	Address string `json:"address"` // from the member list or the last lease
	Voter   bool   `json:"meta_voter"`
	Live    bool   `json:"live"`
	Leaving bool   `json:"leaving,omitempty"` // the node is being removed from the cluster
	Retired bool   `json:"retired,omitempty"` // the node is leaving, holds no replicas, and is shutting down
	// Zone is that of the node's last start.
	Zone string `json:"zone,omitempty"`
	// DiskFull means that the node's disk is nearly full, so the node refuses row writes.
	DiskFull bool   `json:"disk_full,omitempty"`
	Lease    *Lease `json:"lease,omitempty"`
	// Silent is the time since the answering node last heard from the member, in milliseconds. It is
	// set in GET /cluster/status, except for the answering node and members that never connected to
	// it.
	Silent *int64 `json:"silent_ms,omitempty"`
	// LastVersion is the release that a node without a lease ran when it last connected
	// to the answering node.
	LastVersion string `json:"last_version,omitempty"`
	// HoldsLostWrites means that the node's disk has acknowledged writes which the cluster has lost.
	HoldsLostWrites bool `json:"holds_lost_writes,omitempty"`
}

// Status is the response of GET /cluster/status: the cluster as this node sees it.
type Status struct {
	Cluster    string    `json:"cluster"`
	ClusterID  ClusterID `json:"cluster_id"`
	Node       string    `json:"node"` // answering node
	MetaLeader string    `json:"meta_leader"`
	MetaTerm   uint64    `json:"meta_term"`
	Members    []Member  `json:"members"`
	Tables     []Table   `json:"tables"`
	Waiting    string    `json:"waiting,omitempty"`  // condition that this node waits for before it serves
	Refusals   []Refusal `json:"refusals,omitempty"` // refusals by or of this node
	Time       time.Time `json:"time"`
	Window     *Window   `json:"window,omitempty"` // set if the request had a table query
}

// LocalStatus is the response of GET /cluster/status/local: this node alone.
type LocalStatus struct {
	Node        string       `json:"node"`
	Incarnation Incarnation  `json:"incarnation"`
	Disk        DiskID       `json:"disk"`
	ClusterID   ClusterID    `json:"cluster_id"`
	Version     string       `json:"version"`
	Draining    bool         `json:"draining"`
	Phase       string       `json:"phase"`  // prepare, listen, start, serving, drain, stop
	Tables      []LocalTable `json:"tables"` // empty unless requested
	Ready       bool         `json:"ready"`  // answers 200 on /health
	Reasons     []Reason     `json:"reasons,omitempty"`
	Started     time.Time    `json:"started"`
	Owned       int          `json:"tables_owned"`
	Held        int          `json:"tables_held"`
	Claim       *Claim       `json:"claim,omitempty"`      // claim on the node's drain
	Space       *Space       `json:"disk_space,omitempty"` // of the data directory; absent if unknown
	// WaitingSnapshots are those that the node has refused for lack of disk space, the largest first.
	WaitingSnapshots []WaitingSnapshot `json:"waiting_snapshots,omitempty"`
	// Certificate is the expiry of the node's own certificate; absent in a plaintext cluster.
	Certificate *time.Time    `json:"certificate_expires,omitempty"`
	Requests    RequestCounts `json:"requests"` // of this run

	Certificates *Certificates `json:"certificates,omitempty"` // absent in a plaintext cluster
	Connections  []CertConns   `json:"connections,omitempty"`  // of clients and nodes, by their certificates
	// Renewal is absent unless certificates are automatic.
	Renewal *RenewalStatus `json:"renewal,omitempty"`
	// Handshakes are the last ones with each certificate that the node has accepted, the most recent first.
	Handshakes []Handshake `json:"handshakes,omitempty"`
	// RefusedHandshakes are the last ones with each client certificate that the node could not verify.
	RefusedHandshakes []RefusedHandshake `json:"refused_handshakes,omitempty"`
	// CertificateLifetime is that of the node's own certificate, from its signing, in seconds.
	CertificateLifetime int64 `json:"certificate_lifetime_seconds,omitempty"`

	// ConfigChanged are the keys whose values in the configuration file differ from the running values.
	ConfigChanged []string `json:"config_changed,omitempty"`
	// ConfigProblem is the reason that the node cannot restart with that file.
	ConfigProblem string `json:"config_problem,omitempty"`

	// NextStart is the result of the last check of the installed binary.
	NextStart *NextStart `json:"next_start,omitempty"`
	// OnTrial is set while the running binary is not confirmed, so that the next start would run the old one.
	OnTrial bool `json:"on_trial,omitempty"`

	// Crashes counts the node's crashes in the last ten minutes. A graceful stop resets it.
	Crashes int `json:"crashes,omitempty"`
	// RecentRefusals counts the row requests that the node has refused in the last 5 to 10 seconds.
	RecentRefusals uint64 `json:"recent_refusals,omitempty"`
	// Links is absent unless requested.
	Links *Links `json:"links,omitempty"`

	// Syncs are those of the write-ahead log; absent without a recent one. RoundTrips are by peer.
	Syncs      *Latency           `json:"syncs,omitempty"`
	RoundTrips map[string]Latency `json:"round_trips,omitempty"`

	Process *ProcessUsage `json:"process,omitempty"`
	Members []string      `json:"member_addresses,omitempty"` // advertised addresses, including this node's
	Cluster string        `json:"cluster,omitempty"`          // its name
}

// LocalTable is a replica that this node holds.
type LocalTable struct {
	Name    string  `json:"name"`
	ID      TableID `json:"id"`
	Replica string  `json:"replica"` // raft id in hex
	Leads   bool    `json:"leads"`
	Owns    bool    `json:"owns"` // leads, and has applied an entry of its own term
	Term    uint64  `json:"term"`
	Commit  uint64  `json:"commit"`
	Applied uint64  `json:"applied"`
	// SnapshotBytes is what has arrived of an incoming snapshot. It is absent without one.
	SnapshotBytes uint64 `json:"snapshot_bytes,omitempty"`
}

// Health is the body of the health endpoints.
type Health struct {
	Status  string   `json:"status"` // ok or unavailable
	Node    string   `json:"node"`
	Phase   string   `json:"phase"`
	Reasons []Reason `json:"reasons,omitempty"` // causes of the status "unavailable"
	Health  string   `json:"health,omitempty"`  // "true" or "false": the status as etcd's clients read it
}

// Reason is one thing that keeps a node from being ready.
type Reason struct {
	Code   string `json:"code"` // one of: starting, forming, no-lease, refused, draining, meta-behind, table-behind, replica-differs, lost-writes, isolated, stalled, disk-full, stopping
	Detail string `json:"detail"`
	Table  string `json:"table,omitempty"`
	Lag    uint64 `json:"lag,omitempty"`
	// Snapshot is the received fraction of an incoming snapshot, from 0 to 1; absent if there is none.
	Snapshot *float64 `json:"snapshot,omitempty"`
}

// Problem is the RFC 9457 body of an error answer.
type Problem struct {
	Type   string `json:"type"`
	Title  string `json:"title"`
	Status int    `json:"status"`
	Detail string `json:"detail"`
	Code   Code   `json:"code"`
	Hint   string `json:"hint,omitempty"`
	Owner  string `json:"owner,omitempty"`
	Cause  Cause  `json:"cause,omitempty"`
}

// Links is the result of a node's probe of its links to the other members.
type Links struct {
	// Reached are the members that answered a call which the node made for this request.
	Reached []string `json:"reached"`
}

// Space is the capacity and free space of a file system, in bytes.
type Space struct {
	Available uint64 `json:"available"`
	Total     uint64 `json:"total"`
	Reserve   uint64 `json:"reserve"`        // with less space available, the node refuses row writes
	Ballast   uint64 `json:"ballast"`        // size of the ballast file; 0 after it was deleted
	Full      bool   `json:"full,omitempty"` // the node refuses row writes
}

// WaitingSnapshot is a snapshot for which its receiver's disk has no room.
type WaitingSnapshot struct {
	Table string `json:"table"`
	Bytes uint64 `json:"bytes"` // estimated size on disk
}

// Refusal records that one node rejects another, for example for a wrong disk or a different
// cluster. It is listed for ten minutes after the last attempt.
type Refusal struct {
	Node        string      `json:"node"`        // refused node
	Incarnation Incarnation `json:"incarnation"` // incarnation of the refused node
	Disk        DiskID      `json:"disk"`        // disk of the refused node
	By          string      `json:"by"`          // refusing node
	Reason      string      `json:"reason"`
	Hint        string      `json:"hint,omitempty"`
	Since       time.Time   `json:"since"` // first of the consecutive attempts
	Last        time.Time   `json:"last"`
}
