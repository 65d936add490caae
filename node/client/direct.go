package client

import (
	"sync"

	"tidal/node/api"
)

// ownerCache learns from response headers at which endpoint each table's owner is.
type ownerCache struct {
	owners    sync.Map // node id by table
	endpoints sync.Map // by node id
}

// endpoint returns the endpoint of a table's owner, or fallback if it is unknown.
func (c *ownerCache) endpoint(table, fallback string) string {
	owner, _ := c.owners.Load(table)
	stored, _ := c.endpoints.Load(owner)
	if endpoint, known := stored.(string); known {
		return endpoint
	}
	return fallback
}

// learn records an endpoint's answer. After a failure, a is nil and the owner is forgotten.
func (c *ownerCache) learn(table, endpoint string, a *answer) {
	if a == nil {
		c.owners.Delete(table)
		return
	}
	c.endpoints.Store(a.header.Get(api.HeaderNode), endpoint)
	if owner := a.header.Get(api.HeaderOwner); owner != "" {
		c.owners.Store(table, owner)
	}
}
