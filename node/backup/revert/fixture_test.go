//go:build unix

package revert_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/backup/revert"
	"tidal/node/client"
)

const table = "h"

// fixture is a real node with one history table. Its disk and its network are in memory.
type fixture struct {
	*testing.T

	cl *client.Client
}

// withTable runs a test in virtual time.
func withTable(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t}
		f.startNode()
		_, _, err := f.cl.PutTable(t.Context(), table, api.TableSettings{History: "1h"})
		f.check(err)
		test(f)
	})
}

func (f *fixture) startNode() {
	port := inmemory.StartNode(f.T)
	var err error
	f.cl, err = client.New(client.Options{Endpoints: []string{port.URL()}, Dial: port.Dial})
	f.check(err)
	f.Cleanup(f.cl.Close)
}

func (f *fixture) check(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) put(key, value string, lease api.LeaseID) {
	f.Helper()
	_, err := f.cl.Put(f.Context(), table, key, []byte(value), client.WriteOptions{Lease: lease})
	f.check(err)
}

func (f *fixture) remove(key string) {
	f.Helper()
	f.check(f.cl.Delete(f.Context(), table, key, client.WriteOptions{}))
}

func (f *fixture) newLease() api.LeaseID {
	f.Helper()
	lease, err := f.cl.GrantLease(f.Context(), table, time.Hour)
	f.check(err)
	return lease.ID
}

func (f *fixture) revoke(lease api.LeaseID) {
	f.Helper()
	f.check(f.cl.RevokeLease(f.Context(), table, lease))
}

func (f *fixture) version() api.Version {
	f.Helper()
	v, err := f.cl.CurrentVersion(f.Context(), table)
	f.check(err)
	return v
}

// revertTo returns a revert of the whole table from its present version.
func (f *fixture) revertTo(earlier api.Version) *revert.Revert {
	f.Helper()
	return &revert.Revert{Client: f.cl, Table: table, To: earlier, From: f.version()}
}

func ignoreProgress(int64) {}

func (f *fixture) write(r *revert.Revert) revert.Result {
	f.Helper()
	done, err := r.Write(f.Context(), ignoreProgress)
	f.check(err)
	return done
}

// expectRows checks all rows of the table, each as KEY=VALUE.
func (f *fixture) expectRows(want ...string) {
	f.Helper()
	var got []string
	for row, err := range f.cl.Rows(f.Context(), table, client.ScanOptions{}) {
		f.check(err)
		got = append(got, fmt.Sprintf("%s=%s", row.Key, row.Value))
	}
	if !slices.Equal(got, want) {
		f.Errorf("the rows are %q, want %q", got, want)
	}
}

// expectDifferences checks the differences, each as KEY or, if it is skipped, as KEY: REASON.
func (f *fixture) expectDifferences(r *revert.Revert, want ...string) {
	f.Helper()
	var got []string
	for d, err := range r.Differences(f.Context()) {
		f.check(err)
		got = append(got, strings.TrimSuffix(d.Key+": "+d.Skipped, ": "))
	}
	if !slices.Equal(got, want) {
		f.Errorf("the differences are %q, want %q", got, want)
	}
}
