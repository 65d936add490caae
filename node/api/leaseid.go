package api

import (
	"fmt"
	"strconv"

	"tidal/node/kit/clip"
)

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
