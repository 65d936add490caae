package load_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

const (
	allTenants = 98 // with the neighbour and the noisy client there are 100

	culpritGoal = 5 * time.Second
)

// tenants are small applications, each with a certificate and a table of its own. Each writes and reads once a second
// without retries, and watches its table.
type tenants struct {
	mu       sync.Mutex
	failures []error
}

// startTenants runs tenants until the test ends.
func startTenants(t *testing.T, c *rig.Cluster, admin *client.Client, count int) *tenants {
	t.Helper()
	all, ctx := &tenants{}, t.Context()
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	for i := range count {
		name := fmt.Sprint("tenant", i)
		_, _, created := admin.PutTable(ctx, name, api.TableSettings{History: "1h"})
		_, granted := admin.Grant(ctx, name, api.AccessGrant{Tables: []string{name}, Role: "writer"})
		first, written := admin.Put(ctx, name, "k", nil, client.WriteOptions{})
		cl, err := client.New(client.Options{Endpoints: []string{c.URLs()[i%len(c.Nodes)]}, TLS: issueClient(t, c, name, "writer"), Once: true})
		if err = errors.Join(created, granted, written, err); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)
		watching.Go(func() { all.watch(ctx, cl, name, first) })
		repeatUntilEnd(t, time.Second, func() {
			_, put := cl.Put(ctx, name, "k", []byte("value"), client.WriteOptions{})
			_, get := cl.Get(ctx, name, "k", client.ReadOptions{})
			all.note(name, errors.Join(put, get))
		})
	}
	return all
}

func issueClient(t *testing.T, c *rig.Cluster, name, role string) *tls.Config {
	t.Helper()
	code, out := c.Tidal(t, "certs", "issue", "client", name+"="+role, "--dir", c.Certs())
	if code != 0 {
		t.Fatalf("certs issue: exit %d\n%s", code, out)
	}
	pair, err := pki.LoadClient(pki.ClientFiles(c.Certs(), name), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return pair.NodeTLS("")
}

func (all *tenants) watch(ctx context.Context, cl *client.Client, name string, after api.Version) {
	for _, err := range cl.Watch(ctx, name, client.WatchOptions{After: after}) {
		all.note(name+"'s watch", err)
	}
}

func (all *tenants) note(name string, err error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if err != nil {
		all.failures = append(all.failures, fmt.Errorf("%s: %w", name, err))
	}
}

// report returns the violation since the last report, if there is one.
func (all *tenants) report() (violations []string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if len(all.failures) > 0 {
		violations = []string{fmt.Sprintf("the tenants had %d failures, the first: %v", len(all.failures), all.failures[0])}
	}
	all.failures = nil
	return violations
}

// nextNoisy gives the noisy client a new name, so that an earlier case adds nothing to its figures. A load needs its role.
func (h *neighbourhood) nextNoisy(t *testing.T) {
	t.Helper()
	h.cases++
	h.noisy = issueClient(t, h.c, h.noisyName(), "admin")
}

func (h *neighbourhood) noisyName() string { return fmt.Sprint("noisy", h.cases) }

// awaitCulprit waits until `tidal clients` lists the noisy client before all but those of earlier cases.
func (h *neighbourhood) awaitCulprit(t *testing.T, begun time.Time) (err error) {
	t.Helper()
	err = errors.New("`tidal clients` was not run in time")
	for pauseUnlessDone(t.Context(), time.Second) && time.Since(begun) < crowdPatience {
		_, out := h.c.Tidal(t, h.c.AsAdmin("clients", "-o", "json")...)
		var traffic api.Traffic
		if err = json.NewDecoder(strings.NewReader(out)).Decode(&traffic); err != nil {
			return fmt.Errorf("tidal clients: %w: %.300s", err, out)
		}
		rows := slices.DeleteFunc(traffic.Clients, func(c api.ClientTraffic) bool {
			return strings.HasPrefix(c.Client, "noisy") && c.Client != h.noisyName()
		})
		took := time.Since(begun).Round(100 * time.Millisecond)
		if rows[0].Client == h.noisyName() {
			tier.Goal(t, "the time until the culprit is listed first", took, culpritGoal)
			t.Logf("the culprit has a load of %.1f, and the next client %.1f", rows[0].Load, rows[1].Load)
			return nil
		}
		err = fmt.Errorf("after %v the first row of `tidal clients` is %s, with a load of %.1f", took, rows[0].Client, rows[0].Load)
	}
	return err
}

// overwriteUntilFull has the noisy client overwrite one key, and go on at its table's size limit.
func (h *neighbourhood) overwriteUntilFull(t *testing.T) {
	const limit, valueBytes = 32 << 20, 64 << 10
	h.nextNoisy(t)
	quiet, table := startNeighbour(t, h.c, h.admin), emptyTable("overwritten")
	h.prepare(t, table)
	h.c.Admin(t, 0, "tables limit "+table.table+" --size 32MiB")
	cl, err := client.New(client.Options{Endpoints: h.c.URLs(), TLS: h.noisy})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	var taken, full atomic.Int64
	value, begun := noise(valueBytes), time.Now()
	for range noisyCallers {
		repeatUntilEnd(t, 100*time.Millisecond, func() {
			switch _, failed := cl.Put(t.Context(), table.table, "k", value, client.WriteOptions{}); {
			case failed == nil:
				taken.Add(valueBytes)
			case api.CodeOf(failed) == api.CodeTableFull:
				full.Add(1)
			}
		})
	}
	if err = h.awaitCulprit(t, begun); err != nil {
		t.Error(err)
	}
	rig.Eventually(t, time.Minute, func() error {
		if full.Load() < int64(4*noisyCallers) {
			return fmt.Errorf("the table has taken %d bytes", taken.Load())
		}
		return nil
	})
	slowest, harm := quiet.report()
	tier.Figuref(t, "the table is full after %d KiB; the neighbour's slowest write %v", taken.Load()>>10, slowest.Round(time.Millisecond))
	if violations := append(harm, h.tenants.report()...); len(violations) > 0 || taken.Load() > limit*106/100 {
		t.Errorf("with %d bytes taken: %q", taken.Load(), violations)
	}
}
