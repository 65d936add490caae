package client

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"tidal/node/api"
)

// GrantLease creates a lease in a history table. The TTL is rounded up to whole seconds, and is at
// least 2 s. Use NewSession for a lease that is renewed automatically.
func (c *Client) GrantLease(ctx context.Context, table string, ttl time.Duration) (l api.TableLease, err error) {
	q := c.keyed(call{method: http.MethodPost, path: tablePath(table) + "/leases", table: table}, BatchOptions{})
	err = c.doJSON(ctx, q, api.LeaseSettings{TTL: ttl.String()}, &l)
	return l, err
}

// RenewLease restarts a lease's TTL. If the lease has ended, the error's code is
// api.CodeLeaseNotFound.
func (c *Client) RenewLease(ctx context.Context, table string, id api.LeaseID) (api.TableLease, error) {
	return fetch[api.TableLease](ctx, c, renewCall(table, id))
}

// renewCall returns the call that renews a lease. It is not marked as a write, because a renewal
// may be applied any number of times.
func renewCall(table string, id api.LeaseID) call {
	return call{method: http.MethodPost, path: leasePath(table, id) + "/renew", table: table}
}

// RevokeLease ends a lease and deletes its rows. Revoking a lease that has ended succeeds.
func (c *Client) RevokeLease(ctx context.Context, table string, id api.LeaseID) error {
	_, err := c.do(ctx, call{
		method:     http.MethodDelete,
		path:       leasePath(table, id),
		table:      table,
		idempotent: true,
		writes:     true,
	})
	return err
}

// Lease describes a lease, with the keys of its rows. If it has ended, the error's code is
// api.CodeLeaseNotFound.
func (c *Client) Lease(ctx context.Context, table string, id api.LeaseID) (api.TableLease, error) {
	return fetch[api.TableLease](ctx, c, call{method: http.MethodGet, path: leasePath(table, id), table: table})
}

// Leases counts a table's leases, and lists up to limit of them, the next to expire first. The
// limit is at most api.MaxRows.
func (c *Client) Leases(ctx context.Context, table string, limit int) (api.LeaseList, error) {
	return fetch[api.LeaseList](ctx, c, call{
		method: http.MethodGet,
		path:   tablePath(table) + "/leases?limit=" + strconv.Itoa(limit),
		table:  table,
	})
}

// Locks lists the held locks and elections of a table, also those of etcd's clients.
func (c *Client) Locks(ctx context.Context, table string) (api.LockList, error) {
	return fetch[api.LockList](ctx, c, call{method: http.MethodGet, path: tablePath(table) + "/locks", table: table})
}

// fetch sends a call that is safe to repeat, and decodes its answer.
func fetch[T any](ctx context.Context, c *Client, q call) (v T, err error) {
	q.idempotent = true
	a, err := c.do(ctx, q)
	if err == nil {
		err = decode(a.body, &v)
	}
	return v, err
}

func leasePath(table string, id api.LeaseID) string {
	return tablePath(table) + "/leases/" + id.String()
}
