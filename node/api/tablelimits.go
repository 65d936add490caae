package api

import (
	"cmp"
	"fmt"
)

// The limits of a transaction, unless its table has higher ones, and the highest that a table can have.
const (
	DefaultTxnOps       = 128
	MaxTxnOps           = 16384
	DefaultRequestBytes = MaxHistoryValue
	MaxRequestBytes     = 16 << 20
)

// The range of the limits of a table's size, rates and kept history.
const (
	NoLimit      = -1 // also if the cluster has a default
	MinSizeLimit = 64 << 10
	MaxSizeLimit = 1 << 50
	MaxRateLimit = 1_000_000_000
	MaxKeep      = 365 * 24 * 60 * 60 // seconds
)

// TableLimits are the limits that an operator has set for a table. 0 stands for the default.
type TableLimits struct {
	TxnOps       int `json:"txn_ops,omitempty"`       // compares of a transaction, or operations of one branch
	RequestBytes int `json:"request_bytes,omitempty"` // keys and values of a transaction
	// Size bounds TableUsage.Used.
	Size int `json:"size_bytes,omitempty"`
	// Writes and Reads are units a second. A request counts one, and one more for each 4 KiB and each 100 rows visited.
	Writes int `json:"writes_per_second,omitempty"`
	Reads  int `json:"reads_per_second,omitempty"`
	// Keep is the age in seconds up to which a history table keeps compacted revisions, for its log and for reads of the past.
	// The default is the table's retention.
	Keep int `json:"keep_seconds,omitempty"`
}

// Under returns the limits that hold in a cluster with the given defaults. A size or a rate of 0 is then unlimited.
func (l TableLimits) Under(defaults TableLimits) TableLimits {
	l = l.Or(defaults)
	l.Size = max(l.Size, 0)
	l.Writes = max(l.Writes, 0)
	l.Reads = max(l.Reads, 0)
	l.Keep = max(l.Keep, 0)
	return l
}

// KeepsByDefault reports whether History.DefaultKeep holds for a table with these limits, because neither the table nor
// its cluster sets Keep.
func (l TableLimits) KeepsByDefault(defaults TableLimits) bool { return l.Or(defaults).Keep == 0 }

// Or returns l, with the limits of other in place of those that l does not set.
func (l TableLimits) Or(other TableLimits) TableLimits {
	return TableLimits{
		TxnOps:       cmp.Or(l.TxnOps, other.TxnOps),
		RequestBytes: cmp.Or(l.RequestBytes, other.RequestBytes),
		Size:         cmp.Or(l.Size, other.Size),
		Writes:       cmp.Or(l.Writes, other.Writes),
		Reads:        cmp.Or(l.Reads, other.Reads),
		Keep:         cmp.Or(l.Keep, other.Keep),
	}
}

// Apply returns the limits after a change.
func (l TableLimits) Apply(c LimitsChange) TableLimits {
	return TableLimits{
		TxnOps:       *cmp.Or(c.TxnOps, &l.TxnOps),
		RequestBytes: *cmp.Or(c.RequestBytes, &l.RequestBytes),
		Size:         *cmp.Or(c.Size, &l.Size),
		Writes:       *cmp.Or(c.Writes, &l.Writes),
		Reads:        *cmp.Or(c.Reads, &l.Reads),
		Keep:         *cmp.Or(c.Keep, &l.Keep),
	}
}

// Change returns the change that gives a table exactly these limits.
func (l TableLimits) Change() LimitsChange {
	return LimitsChange{TxnOps: &l.TxnOps, RequestBytes: &l.RequestBytes, Size: &l.Size, Writes: &l.Writes, Reads: &l.Reads, Keep: &l.Keep}
}

// LimitsChange is the body of PUT /v1/tables/{table}/limits. An absent limit stays, and 0 restores the default.
type LimitsChange struct {
	TxnOps       *int `json:"txn_ops,omitempty"`
	RequestBytes *int `json:"request_bytes,omitempty"`
	Size         *int `json:"size_bytes,omitempty"`
	Writes       *int `json:"writes_per_second,omitempty"`
	Reads        *int `json:"reads_per_second,omitempty"`
	Keep         *int `json:"keep_seconds,omitempty"`
}

// Check returns a bad-request error unless each limit is 0 or within its range.
func (c LimitsChange) Check() error {
	outside := func(limit *int, least, most int) bool {
		return limit != nil && *limit != 0 && (*limit < least || *limit > most)
	}
	switch {
	case outside(c.TxnOps, DefaultTxnOps, MaxTxnOps):
		return badLimit("the limit of operations is %d: want %d to %d", *c.TxnOps, DefaultTxnOps, MaxTxnOps)
	case outside(c.RequestBytes, DefaultRequestBytes, MaxRequestBytes):
		return badLimit("the limit of a request's size is %d bytes: want 1.5 to 16 MiB", *c.RequestBytes)
	case outside(c.Size, MinSizeLimit, MaxSizeLimit) && *c.Size != NoLimit:
		return badLimit("the limit of the table's size is %d bytes: want 64 KiB to 1,024 TiB, or -1 for none", *c.Size)
	case outside(c.Writes, NoLimit, MaxRateLimit):
		return badLimit("the limit of writes is %d: want 1 to %d, or -1 for none", *c.Writes, MaxRateLimit)
	case outside(c.Reads, NoLimit, MaxRateLimit):
		return badLimit("the limit of reads is %d: want 1 to %d, or -1 for none", *c.Reads, MaxRateLimit)
	case outside(c.Keep, NoLimit, MaxKeep):
		return badLimit("the time to keep history is %d seconds: want up to 365 days, or -1 for none", *c.Keep)
	}
	return nil
}

func badLimit(format string, args ...any) error {
	return &Error{Code: CodeBadRequest, Message: fmt.Sprintf(format, args...)}
}

// Defaults are the settings of a cluster for the tables and clients that have none of their own: the answer of
// GET /v1/cluster/defaults.
type Defaults struct {
	Limits TableLimits `json:"limits"`
	// NoAccess means that a client without an Access reaches no table, unless it is an admin.
	NoAccess bool `json:"no_access"`
	// PreferredZones also holds for the leader of the metadata.
	PreferredZones Zones `json:"preferred_zones,omitempty"`
}

// DefaultsChange is the body of PUT /v1/cluster/defaults. An absent setting stays.
type DefaultsChange struct {
	Limits   LimitsChange `json:"limits,omitzero"`
	NoAccess *bool        `json:"no_access,omitempty"`

	PreferredZones *Zones `json:"preferred_zones,omitempty"`
}

// DefaultsResult is the answer to a change of the defaults.
type DefaultsResult struct {
	Defaults Defaults `json:"defaults"`
	// Unconfirmed is as in AccessResult.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
}
