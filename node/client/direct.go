package client

import (
	"sync"

	"tidal/node/api"
)

// ownerCache remembers the endpoint of each table's owner, which it learns from response headers.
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

// learn updates the cache from the answer a that endpoint gave to a request for table. After a
// failed request the caller passes nil, and learn forgets the table's owner.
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
