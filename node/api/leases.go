package api

import (
	"fmt"
	"strconv"
	"time"

	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// maxTTL is the longest time to live, which is etcd's.
const maxTTL = 9_000_000_000 * time.Second

// ParseTTL reads a time to live such as 30s or 7d, or returns a bad-request error.
func ParseTTL(s string) (time.Duration, error) {
	d, err := duration.Parse(s)
	if err != nil || d <= 0 || d > maxTTL {
		return 0, &Error{
			Code: CodeBadRequest, Message: fmt.Sprintf("%q is not a positive duration of up to %dh", clip.Input(s), maxTTL/time.Hour),
			Hint: duration.Units,
		}
	}
	return d, nil
}

// LeaseSettings is the body of POST /v1/tables/{table}/leases.
type LeaseSettings struct {
	TTL string `json:"ttl"` // as 30s; it is rounded up to whole seconds, and to at least 2
}

// TableLease is a lease of a history table. Its rows are deleted when it expires or is revoked.
type TableLease struct {
	ID        LeaseID `json:"id"`
	TTL       int64   `json:"ttl_seconds"`       // as granted
	Remaining int64   `json:"remaining_seconds"` // rounded down

	// Keys are those of its rows that are UTF-8. Only the request for one lease returns keys.
	Keys       []string `json:"keys,omitempty"`
	BinaryKeys [][]byte `json:"keys_base64,omitempty"` // the other keys
}

// LeaseList is the answer of GET /v1/tables/{table}/leases.
type LeaseList struct {
	Leases []TableLease `json:"leases"` // the next to expire first, up to the limit
	Count  int          `json:"count"`  // of all the table's leases
}

// Contends reports whether the row is a contender for a lock: its key is the lock's name, a slash and its own lease.
func (r HistoryRow) Contends(lock string) bool {
	return r.Lease != 0 && r.Key == lock+"/"+strconv.FormatUint(uint64(r.Lease), 16)
}

// Lock is a lock or an election. Each contender has a row NAME/LEASE, and the oldest row below NAME/ holds the lock. If
// that row is no contender, it blocks them all.
type Lock struct {
	Name    string     `json:"name"`
	Holder  HistoryRow `json:"holder"`  // its created revision is the fencing token
	Waiters int        `json:"waiters"` // the other contenders
}

// LockList is the answer of GET /v1/tables/{table}/locks.
type LockList struct {
	Locks []Lock `json:"locks"` // sorted by name
}

// LeaseID identifies a lease in its table. It is the number that etcd's API has for the lease. 0 is no lease.
type LeaseID uint64

// String returns the id as 16 hex digits, as etcdctl prints it.
func (id LeaseID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseLeaseID reads up to 16 hex digits, or returns a bad-request error.
func ParseLeaseID(s string) (LeaseID, error) {
	n, err := strconv.ParseUint(s, 16, 64)
	if err != nil || n == 0 {
		return 0, &Error{Code: CodeBadRequest, Message: fmt.Sprintf("%q is not the id of a lease, which has 16 hex digits", clip.Input(s))}
	}
	return LeaseID(n), nil
}

// MarshalText writes the form of String.
func (id LeaseID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText reads the form of String.
func (id *LeaseID) UnmarshalText(b []byte) (err error) {
	*id, err = ParseLeaseID(string(b))
	return err
}
