package api

import (
	"fmt"
	"slices"
	"strings"

	"tidal/node/kit/clip"
)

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
