package provision

import (
	"context"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// Options hold the settings that Create and Add share.
type Options struct {
	Hosts   Hosts
	Dir     string        // of the authority
	Timeout time.Duration // for the nodes to become ready
	Notes   phrase.Notes
	// Resolve looks a host name up on this machine.
	Resolve func(ctx context.Context, host string) ([]string, error)
}

// Cluster is a running cluster. client.Client implements it.
type Cluster interface {
	authority.Cluster
	Overview(ctx context.Context, q api.TableQuery) (*api.Overview, error)
	ChangeNames(ctx context.Context, change api.NameChange) error
	CreateToken(ctx context.Context, o api.TokenOrder) (api.Token, error)
	Close()
}

// Result describes the nodes that were set up.
type Result struct {
	Cluster   string `json:"cluster"`
	Automatic bool   `json:"automatic_certificates"`
	Dir       string `json:"dir,omitempty"` // of the authority
	Nodes     []Node `json:"nodes"`
}

// Node is a node that serves.
type Node struct {
	Node    string `json:"node"`
	Address string `json:"address"`
}

// job is the state that a creation and an addition share.
type job struct {
	phrase.Notes

	target  contexts.Target // Printed commands select this cluster.
	resolve func(ctx context.Context, host string) ([]string, error)

	talking sync.Mutex // hosts are set up in parallel
	signing sync.Mutex // a directory of certificates takes one writer
}

func (j *job) progress(h *host, text string) {
	j.talking.Lock()
	defer j.talking.Unlock()
	j.Notef("%s: %s", h, text)
}
