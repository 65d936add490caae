package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// Lifetimes of a claim on a node's drain.
const (
	DefaultClaim = 30 * time.Second // if the order has no TTL
	MaxClaim     = 24 * time.Hour
)

// NodeAction is an operator's order to a node. Numbers are on the wire: append only.
type NodeAction byte

// The actions.
const (
	NodeState   NodeAction = iota + 1 // report the node's state
	NodeDrain                         // hand over all tables, and own none while the claim lasts
	NodeUndrain                       // end the claim, so that the node may own tables again
	NodeRestart                       // restart in place
	NodeCerts                         // reload the certificate files
)

// String returns the action's name, as in paths and logs.
func (a NodeAction) String() string {
	switch a {
	case NodeState:
		return "state"
	case NodeDrain:
		return "drain"
	case NodeUndrain:
		return "undrain"
	case NodeRestart:
		return "restart"
	case NodeCerts:
		return "certs/reload"
	}
	return fmt.Sprintf("action%d", byte(a))
}

// NodeOrder holds the arguments of a NodeAction: the body of POST /v1/node/{drain,undrain,restart}.
type NodeOrder struct {
	// TTL is the lifetime of a drain's claim unless it is renewed, as "30s"; "" is DefaultClaim.
	TTL string `json:"ttl,omitempty"`
	// Epoch orders claims. A claim is void if the node has seen a higher epoch, or if the claim has
	// expired. With 0, drain takes the next epoch unless another operator holds a claim, and undrain
	// ends any claim.
	Epoch uint64 `json:"epoch,omitempty"`
	By    string `json:"by,omitempty"` // operator's name; defaults to the client's name
	// Roll is the id of the roll that gives the order, or 0. The node obeys only if a quorum confirms
	// that Epoch is the roll's current epoch, and restarts only while the roll's claim lasts.
	Roll uint64 `json:"roll,omitempty"`
	// Binary is the SHA-256 of the binary to restart into, which must already be on the node's
	// machine. "" restarts into the file at the running binary's path.
	Binary string `json:"binary,omitempty"`
}

// Duration returns the TTL, or a bad-request error.
func (o *NodeOrder) Duration() (time.Duration, error) { return parseTTL(o.TTL, DefaultClaim) }

// parseTTL parses a time to live, or returns a bad-request error. "" gives the default.
func parseTTL(text string, fallback time.Duration) (time.Duration, error) {
	if text == "" {
		return fallback, nil
	}
	d, err := duration.Parse(text)
	if err != nil || d < time.Second || d > MaxClaim {
		return 0, &Error{
			Code:    CodeBadRequest,
			Message: fmt.Sprintf("the ttl is %q: want 1s to %s, as in 30s or 10m", clip.Input(text), MaxClaim),
			Hint:    duration.Units,
		}
	}
	return d, nil
}

// Claim is an operator's or a roll's hold on a drained node. The node owns no table while it lasts.
type Claim struct {
	By     string `json:"by"`
	Epoch  uint64 `json:"epoch"`
	EndsIn string `json:"ends_in"` // time until expiry unless renewed, as "29.5s"
	Roll   uint64 `json:"roll,omitempty"`
}

// NodeReport is a node's answer to a NodeOrder.
type NodeReport struct {
	Node        string      `json:"node"`
	Incarnation Incarnation `json:"incarnation"`
	Phase       string      `json:"phase"`
	Draining    bool        `json:"draining"`
	Owned       int         `json:"tables_owned"`
	Claim       *Claim      `json:"claim,omitempty"`

	Certificates *Certificates `json:"certificates,omitempty"` // absent in a plaintext cluster
	// OnTrial is set while the running binary is not confirmed, so that the next start would run the old one.
	OnTrial bool `json:"on_trial,omitempty"`
}

// Node is a member as GET /v1/nodes lists it.
type Node struct {
	Member

	Owned  int    `json:"tables_owned"`
	Leads  bool   `json:"meta_leader"`
	Phase  string `json:"phase,omitempty"` // absent if the node did not answer
	Claim  *Claim `json:"claim,omitempty"`
	Silent string `json:"silent,omitempty"` // error from a node that has a lease and did not answer

	Certificates *Certificates `json:"certificates,omitempty"`
	OnTrial      bool          `json:"on_trial,omitempty"` // as in NodeReport
}

// NodeList is the response of GET /v1/nodes.
type NodeList struct {
	Nodes []Node `json:"nodes"`
}

// Founding is the body of POST /v1/cluster/init: the subset of the configured members that forms
// the cluster.
type Founding struct {
	Members []string `json:"members"`
}

// Founded is the response of POST /v1/cluster/init.
type Founded struct {
	Cluster   string    `json:"cluster"`
	ClusterID ClusterID `json:"cluster_id"`
	Proposer  string    `json:"proposer"` // node that proposed the cluster
	Members   []string  `json:"members"`  // members that form the cluster
	Without   []string  `json:"without"`  // configured members that may join later
}

// Check returns a bad-request error unless Members is a non-empty list of distinct node ids.
func (f *Founding) Check() error {
	if len(f.Members) == 0 {
		return &Error{Code: CodeBadRequest, Message: "no members are named", Hint: "list the configured members that are running"}
	}
	for i, m := range f.Members {
		if CheckNode(m) != nil {
			return &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%q is no node id", clip.Input(m))}
		}
		if slices.Contains(f.Members[:i], m) {
			return &Error{Code: CodeBadRequest, Message: "node " + m + " is named twice in " + strings.Join(f.Members, ", ")}
		}
	}
	return nil
}
