package load_test

import (
	"context"
	"encoding/base64"
	"fmt"
	"iter"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// The limits of docs/reference/limits.md.
const (
	mostRows    = 50_000 // that one write changes or compares, and of one lease
	mostOps     = 128
	mostDeleted = 1_000_000
	mostLeases  = 1_000_000
)

const (
	loadedRevision = 2          // of every table after its load
	loadedVersion  = "{loaded}" // in a path, stands for the version of that revision
	longTTL        = 86400      // seconds

	pastRevisions, pastRows, pastValue = 50, 2000, 200
	largePage                          = api.MaxValue + api.MaxHistoryValue - 64 // a page ends once it has 1 MiB
)

// dataset is the content of a noisy table.
type dataset struct {
	table    string
	lines    iter.Seq[[]byte] // of its load
	raised   bool             // its table has the highest limits
	closed   bool             // the load does not end
	consumed bool             // by its requests, so each phase loads it again
	// renamed gives each phase a new table, because the revisions of a name go on after a drop. Only etcd's requests,
	// which name no table, can use that.
	renamed bool
	// then writes its history. It may be nil.
	then func(ctx context.Context, cl *client.Client, table string) error
}

// prepare loads a dataset unless it is there, makes it the noisy client's etcd table, and returns its loaded version.
func (h *neighbourhood) prepare(t *testing.T, d dataset) api.Version {
	t.Helper()
	if d.renamed {
		d.table += strconv.Itoa(len(h.loaded))
	}
	if !h.loaded[d.table] {
		if err := d.load(t.Context(), h.admin); err != nil {
			t.Fatalf("load %s: %v", d.table, err)
		}
		h.loaded[d.table] = !d.consumed
	}
	h.c.Admin(t, 0, "access grant "+h.noisyName()+"=writer --etcd --table "+d.table)
	return api.Version{Table: h.c.Table(t, 0, d.table).ID, Index: loadedRevision}
}

func (d dataset) load(ctx context.Context, cl *client.Client) error {
	err := cl.DropTable(ctx, d.table)
	if err != nil && api.CodeOf(err) != api.CodeTableNotFound {
		return err
	}
	if _, _, err = cl.PutTable(ctx, d.table, api.TableSettings{History: "manual"}); err != nil {
		return err
	}
	if d.raised {
		if _, err = cl.SetLimits(ctx, d.table, api.LimitsChange{TxnOps: new(api.MaxTxnOps), RequestBytes: new(api.MaxRequestBytes)}); err != nil {
			return err
		}
	}
	if err = cl.BeginLoad(ctx, d.table); err != nil {
		return err
	}
	for body := range loadBodies(d.lines) {
		if err = cl.Load(ctx, d.table, body); err != nil {
			return err
		}
	}
	if d.closed {
		return nil
	}
	err = cl.EndLoad(ctx, d.table, loadedRevision)
	if err != nil || d.then == nil {
		return err
	}
	return d.then(ctx, cl, d.table)
}

// loadBodies joins lines to requests of a moderate size.
func loadBodies(lines iter.Seq[[]byte]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var body []byte
		count := 0
		for line := range lines {
			body = append(body, line...)
			count++
			if count < api.MaxChanges && len(body) < api.MaxBatch/2 {
				continue
			}
			if !yield(body) {
				return
			}
			body, count = nil, 0
		}
		if count > 0 {
			yield(body)
		}
	}
}

// numbered yields line(0) to line(count-1).
func numbered(count int, line func(i int) []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for i := range count {
			if !yield(line(i)) {
				return
			}
		}
	}
}

func rowLine(key string, value []byte, lease int) []byte {
	head := api.RowHead{Created: loadedRevision, Modified: loadedRevision, Writes: 1, Lease: api.LeaseID(lease)}
	return api.AppendChange(nil, &api.Change{Key: key, Value: value, Head: &head})
}

func leaseLine(id int) []byte {
	return api.AppendLeaseTerm(nil, api.LeaseTerm{ID: api.LeaseID(id), TTL: longTTL})
}

// noise returns text that does not compress.
func noise(size int) []byte {
	random := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(rand.Int()), byte(rand.Int())}).Read(random)
	return base64.StdEncoding.AppendEncode(nil, random)[:size]
}

func groupPrefix(group int) string { return fmt.Sprintf("%d/", group) }

// groupedRows has groups of mostRows rows. Each has a prefix and a lease, which are numbered from 1.
func groupedRows(table string, groups, keyBytes, valueBytes int) dataset {
	return dataset{table: table, lines: numbered(groups+groups*mostRows, func(i int) []byte {
		if i < groups {
			return leaseLine(i + 1)
		}
		group := (i-groups)/mostRows + 1
		key := fmt.Sprintf("%s%06d", groupPrefix(group), i)
		key += strings.Repeat("k", max(0, keyBytes-len(key)))
		return rowLine(key, noise(valueBytes), group)
	})}
}

func tinyRows() dataset { return groupedRows("tiny", 1, 0, 1) }

// doomedRows is groupedRows for requests that delete them.
func doomedRows(groups, keyBytes, valueBytes int) dataset {
	d := groupedRows("doomed", groups, keyBytes, valueBytes)
	d.consumed = true
	return d
}

// widestRange has the most rows and bytes that one request can delete.
func widestRange() dataset {
	const keyBytes, valueBytes = 128, 256
	return dataset{table: "doomed", consumed: true, lines: numbered(mostDeleted, func(i int) []byte {
		return rowLine(fmt.Sprintf("%s%0*d", groupPrefix(1), keyBytes-len(groupPrefix(1)), i), noise(valueBytes), 0)
	})}
}

// longestKeys has as many of the longest keys as one request can delete.
func longestKeys() dataset {
	const rows = 16_000
	return dataset{table: "doomed", consumed: true, lines: numbered(rows, func(i int) []byte {
		key := fmt.Sprintf("%s%06d", groupPrefix(1), i)
		return rowLine(key+string(noise(api.MaxHistoryKey-len(key))), nil, 0)
	})}
}

// largeRows has the largest page, whose second row has the largest value.
func largeRows() dataset {
	sizes := []int{largePage - api.MaxHistoryValue, api.MaxHistoryValue}
	return dataset{table: "large", lines: numbered(len(sizes), func(i int) []byte {
		return rowLine(fmt.Sprint(groupPrefix(1), i), noise(sizes[i]), 0)
	})}
}

func emptyTable(name string) dataset { return dataset{table: name, lines: numbered(0, nil)} }

// manyLeases has as many leases as a table may, and the first ones hold a lock each.
func manyLeases(locks int) dataset {
	return dataset{table: "leases", lines: numbered(mostLeases+locks, func(i int) []byte {
		if i < mostLeases {
			return leaseLine(i + 1)
		}
		lease := i - mostLeases + 1
		return rowLine(fmt.Sprintf("lock%07d/%x", lease, lease), nil, lease)
	})}
}

// largeRevision has one revision after its load, which deletes mostRows rows.
func largeRevision(valueBytes int) dataset {
	d := groupedRows("revision", 1, 0, valueBytes)
	d.then = func(ctx context.Context, cl *client.Client, table string) error {
		_, err := cl.DeletePrefix(ctx, table, groupPrefix(1), client.BatchOptions{})
		return err
	}
	return d
}

// longPast has pastRevisions revisions after its load, which all put the same rows.
func longPast(table string) dataset {
	d := emptyTable(table)
	d.then = func(ctx context.Context, cl *client.Client, table string) error {
		for range pastRevisions {
			if _, err := cl.BatchLines(ctx, table, batchLines(pastRows, pastValue), client.BatchOptions{}); err != nil {
				return err
			}
		}
		return nil
	}
	return d
}

func batchLines(rows, valueBytes int) (body []byte) {
	for i := range rows {
		body = api.AppendChange(body, &api.Change{Key: fmt.Sprint(groupPrefix(1), i), Value: noise(valueBytes)})
	}
	return body
}
