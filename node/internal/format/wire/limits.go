package wire

import (
	"fmt"

	"tidal/node/api"
)

// appendLimit appends a limit, which may be api.NoLimit.
func appendLimit(dst []byte, limit int) []byte { return AppendUvarint(dst, uint64(limit-api.NoLimit)) }

func (r *Reader) tableLimit(most uint64) int {
	return int(min(r.Uvarint("limit"), most+1)) + api.NoLimit
}

func appendLimits(dst []byte, l api.TableLimits) []byte {
	for _, limit := range []int{l.TxnOps, l.RequestBytes, l.Size, l.Writes, l.Reads, l.Keep} {
		dst = appendLimit(dst, limit)
	}
	return dst
}

func readLimits(r *Reader) api.TableLimits {
	return api.TableLimits{
		TxnOps: r.tableLimit(api.MaxTxnOps), RequestBytes: r.tableLimit(api.MaxRequestBytes),
		Size: r.tableLimit(api.MaxSizeLimit), Writes: r.tableLimit(api.MaxRateLimit), Reads: r.tableLimit(api.MaxRateLimit),
		Keep: r.tableLimit(api.MaxKeep),
	}
}

func appendLimitsChange(dst []byte, c api.LimitsChange) []byte {
	for _, limit := range []*int{c.TxnOps, c.RequestBytes, c.Size, c.Writes, c.Reads, c.Keep} {
		dst = AppendBool(dst, limit != nil)
		if limit != nil {
			dst = appendLimit(dst, *limit)
		}
	}
	return dst
}

func readLimitsChange(r *Reader) api.LimitsChange {
	limit := func(most uint64) *int {
		if !r.Bool("limit") {
			return nil
		}
		return new(r.tableLimit(most))
	}
	return api.LimitsChange{
		TxnOps: limit(api.MaxTxnOps), RequestBytes: limit(api.MaxRequestBytes),
		Size: limit(api.MaxSizeLimit), Writes: limit(api.MaxRateLimit), Reads: limit(api.MaxRateLimit),
		Keep: limit(api.MaxKeep),
	}
}

// AppendDefaults appends the stored form of a cluster's defaults. It needs Level4.
func AppendDefaults(dst []byte, d *api.Defaults) []byte {
	dst = appendLimits(append(dst, recordVersion), d.Limits)
	return appendZones(AppendBool(dst, d.NoAccess), d.PreferredZones)
}

// DecodeDefaults is the inverse of AppendDefaults.
func DecodeDefaults(b []byte) (api.Defaults, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return api.Defaults{}, fmt.Errorf("defaults: %w", err)
	}
	d := api.Defaults{Limits: readLimits(r), NoAccess: r.Bool("no access"), PreferredZones: readZones(r)}
	if err := r.Done(); err != nil {
		return api.Defaults{}, fmt.Errorf("defaults: %w", err)
	}
	return d, nil
}

func appendDefaultsChange(dst []byte, c *api.DefaultsChange) []byte {
	dst = AppendBool(appendLimitsChange(dst, c.Limits), c.NoAccess != nil)
	if c.NoAccess != nil {
		dst = AppendBool(dst, *c.NoAccess)
	}
	dst = AppendBool(dst, c.PreferredZones != nil)
	if c.PreferredZones != nil {
		dst = appendZones(dst, *c.PreferredZones)
	}
	return dst
}

func readDefaultsChange(r *Reader) api.DefaultsChange {
	c := api.DefaultsChange{Limits: readLimitsChange(r)}
	if r.Bool("access") {
		c.NoAccess = new(r.Bool("no access"))
	}
	if r.Bool("zones") {
		c.PreferredZones = new(readZones(r))
	}
	return c
}
