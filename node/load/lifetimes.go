package load

import (
	"context"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// lifetimeOfEndedLease lets the copy of a row expire at once, as the row itself has.
const lifetimeOfEndedLease = time.Second

// LeaseLifetimes finds the TTLs of a table's leases.
type LeaseLifetimes struct {
	Client *client.Client
	Table  string
	known  map[api.LeaseID]time.Duration // It is nil until a row has a lease.
}

// Of returns the whole TTL of a lease, as a restore gives it to a row, or 0 for a row without a lease.
func (l *LeaseLifetimes) Of(ctx context.Context, id api.LeaseID) (time.Duration, error) {
	if id == 0 {
		return 0, nil
	}
	if l.known == nil {
		if err := l.readList(ctx); err != nil {
			return 0, err
		}
	}
	if lifetime, known := l.known[id]; known {
		return lifetime, nil
	}

	lease, err := l.Client.Lease(ctx, l.Table, id)
	if api.CodeOf(err) == api.CodeLeaseNotFound {
		l.known[id] = lifetimeOfEndedLease
		return lifetimeOfEndedLease, nil
	}
	if err != nil {
		return 0, err
	}

	// Each row with a TTL has a lease of its own, and a million of those would only fill the memory.
	lifetime := time.Duration(lease.TTL) * time.Second
	if len(lease.Keys)+len(lease.BinaryKeys) > 1 {
		l.known[id] = lifetime
	}
	return lifetime, nil
}

// readList reads as many leases as one request returns, which in most tables are all.
func (l *LeaseLifetimes) readList(ctx context.Context) error {
	list, err := l.Client.Leases(ctx, l.Table, api.MaxRows)
	if err != nil {
		return err
	}

	l.known = make(map[api.LeaseID]time.Duration, len(list.Leases))
	for _, lease := range list.Leases {
		l.known[lease.ID] = time.Duration(lease.TTL) * time.Second
	}
	return nil
}
