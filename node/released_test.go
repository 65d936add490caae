package node_test

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"tidal/node"
	"tidal/node/config"
)

// releasedStatus is the last status of a released cluster: TestReleasedDataIsRecorded of cmd/tidal/e2e/released writes
// it.
type releasedStatus struct {
	Answers map[string]any    // by path
	Ranges  map[string]any    // answers of etcd's gateway, by request
	Again   map[string]string // ETags of writes by path, with the path as Idempotency-Key and value
	Removed []string          // former members, whose directories are in the archive too
	Zones   map[string]string // of the members
}

// This test starts nodes on data that each release has left, of nodes that were
// stopped and of some that were killed, which all had other addresses. They have every row, past revision, lease,
// time stamp, limit, preferred zone, default, grant, table, roll and revoked certificate, know which writes were done, and take others.
// Removed nodes stay out. The rows are compared again after the cluster has been finalized.
//
// The clusters run one at a time, because the race detector's single processor cannot start several within the limits.
func TestReleasedDataStillOpens(t *testing.T) {
	archives, err := filepath.Glob("../cmd/tidal/testdata/released/*/cluster-*.zip")
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives: %v", len(archives), err)
	}
	for _, path := range archives {
		t.Run(strings.TrimPrefix(path, "../cmd/tidal/testdata/released/"), func(t *testing.T) {
			c, left := newTestCluster(t, "n1", "n2", "n3"), releasedStatus{}
			unpack(t, path, c.dir)
			text, err := os.ReadFile(filepath.Join(c.dir, "left.json"))
			if err != nil {
				t.Fatal(err)
			}
			if err = json.Unmarshal(text, &left); err != nil {
				t.Fatal(err)
			}
			members := slices.Sorted(maps.Keys(c.ports))
			for _, id := range left.Removed { // they are founders, so every configuration still lists them
				c.port(id)
			}
			c.secure()
			for _, id := range members {
				c.startWith(id, func(cfg *config.Config) { cfg.Node.Zone = left.Zones[id] })
			}
			for _, id := range members {
				c.ready(id)
			}
			for _, id := range left.Removed {
				c.staysRemoved(id)
			}
			c.remembersRevisions(members, &left)
			c.remembers(members, &left)

			c.finalize(members)
			left.keepOnlyRows()
			c.remembersRevisions(members, &left)
			c.remembers(members, &left)
			c.takesWrites(members)
		})
	}
}

// staysRemoved starts a former member, which must report its removal: as it ends, or as the reason why it is not ready.
func (c *testCluster) staysRemoved(id string) {
	c.t.Helper()
	c.start(id)
	defer c.kill(id)
	done := c.ctl[id].done
	c.await(id+" reports its removal", func() (bool, string) {
		_, body, _ := c.do(http.MethodGet, id, "/health", nil)
		said := string(body)
		select {
		case err := <-done:
			said = fmt.Sprint(err)
			done <- err // for kill
		default:
		}
		return strings.Contains(said, "node "+id+" was removed from cluster test"), said
	})
}

func unpack(t *testing.T, path, dir string) {
	t.Helper()
	z, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	if err = os.CopyFS(dir, z); err != nil {
		t.Fatal(err)
	}
}

// remembers checks that every member gives the recorded responses.
func (c *testCluster) remembers(members []string, left *releasedStatus) {
	c.t.Helper()
	for _, id := range members {
		for _, path := range slices.Sorted(maps.Keys(left.Answers)) {
			c.await(path+" on "+id, func() (bool, string) {
				code, body, _ := c.do(http.MethodGet, id, path, nil)
				var now any
				if err := json.Unmarshal(body, &now); err != nil || code != http.StatusOK {
					return false, fmt.Sprintf("%d %s", code, body)
				}
				why := lacks(path, left.Answers[path], now)
				return why == "", why
			})
		}
		for path, etag := range left.Again {
			code, body, h := c.send(http.MethodPut, id, path, path, http.Header{"Idempotency-Key": {path}})
			if code/100 != 2 || h.Get("ETag") != etag {
				c.t.Errorf("PUT %s on %s, once more: %d %s %s, want %s", path, id, code, h.Get("ETag"), body, etag)
			}
		}
	}
}

// finalize raises the cluster to the highest feature level, whichever level its data has.
func (c *testCluster) finalize(members []string) {
	c.t.Helper()
	highest := fmt.Sprintf(`"level":%d`, node.Levels().Max)
	c.await("the cluster is finalized", func() (bool, string) {
		code, body, _ := c.do(http.MethodPut, members[0], "/v1/cluster/level", []byte("{"+highest+"}"))
		return code == http.StatusOK, string(body)
	})

	for _, id := range members {
		c.await(id+" has the highest level", func() (bool, string) {
			_, body, _ := c.do(http.MethodGet, id, "/v1/cluster/level", nil)
			return strings.Contains(string(body), highest), string(body)
		})
	}
}

// keepOnlyRows drops the recorded answers that a higher level may change, such as the places of the replicas.
func (l *releasedStatus) keepOnlyRows() {
	maps.DeleteFunc(l.Answers, func(path string, _ any) bool {
		return !strings.HasPrefix(path, "/v1/tables/")
	})
}

// takesWrites checks that every member writes to the recorded tables.
func (c *testCluster) takesWrites(members []string) {
	c.t.Helper()
	for _, id := range members {
		for _, table := range []string{"rows", "moved", "again"} {
			path := "/v1/tables/" + table + "/rows/of-today-" + id
			if code, body, _ := c.do(http.MethodPut, id, path, []byte("x")); code/100 != 2 {
				c.t.Errorf("PUT %s on %s: %d %s", path, id, code, body)
			}
		}
	}
}

// remembersRevisions checks that every member reads the recorded revisions, and refuses the compacted one.
func (c *testCluster) remembersRevisions(members []string, left *releasedStatus) {
	c.t.Helper()
	for _, id := range members {
		for request, was := range left.Ranges {
			c.await("a range on "+id, func() (bool, string) {
				_, body, _ := c.do(http.MethodPost, id, "/v3/kv/range", []byte(request))
				var now any
				if err := json.Unmarshal(body, &now); err != nil {
					return false, string(body)
				}
				why := lacks(request, was, now)
				return why == "", why
			})
		}
	}
}

// lacks describes the part of a recorded response that is missing today, or returns "". It ignores
// new fields, owners, release versions and the time that leases have left.
func lacks(at string, was, now any) string {
	switch was := was.(type) {
	case map[string]any:
		fields, _ := now.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(was)) {
			if slices.Contains([]string{"owner", "term", "members", "possible", "remaining_seconds"}, name) {
				continue
			}
			if why := lacks(at+"."+name, was[name], fields[name]); why != "" {
				return why
			}
		}
		return ""
	case []any:
		list, _ := now.([]any)
		if len(list) != len(was) {
			return fmt.Sprintf("%s has %d entries, and had %d", at, len(list), len(was))
		}
		for i := range was {
			if why := lacks(fmt.Sprintf("%s[%d]", at, i), was[i], list[i]); why != "" {
				return why
			}
		}
		return ""
	}
	if was != now {
		return fmt.Sprintf("%s is %.200s, and was %.200s", at, fmt.Sprint(now), fmt.Sprint(was))
	}
	return ""
}

// send is do with headers.
func (c *testCluster) send(method, id, path, body string, h http.Header) (int, []byte, http.Header) {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.url(id)+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	req.Header = h
	res, err := c.web.Do(req)
	if err != nil {
		return 0, []byte(err.Error()), nil
	}
	defer res.Body.Close()
	var b bytes.Buffer
	if _, err = b.ReadFrom(res.Body); err != nil {
		return 0, []byte(err.Error()), nil
	}
	return res.StatusCode, b.Bytes(), res.Header
}
