package etcd_test

import (
	"bufio"
	"encoding/json"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func (g *rig) request(method, path, body string) *http.Response {
	g.t.Helper()
	req, err := http.NewRequestWithContext(g.t.Context(), method, g.url+path, strings.NewReader(body))
	must(g.t, err)
	resp, err := g.web.Do(req)
	must(g.t, err)
	return resp
}

func TestGatewayAnswersInEtcdsJSON(t *testing.T) {
	t.Parallel()
	const header = `\{"header":\{"cluster_id":"\d+","member_id":"\d+","revision":"7","raft_term":"2"\}`
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"GET", "/version", "", 200, `^\{"etcdserver":"3.6.0","etcdcluster":"3.6.0"`},
		{"POST", "/v3/kv/put", `{"key":"aw==","lease":"0","retry":null}`, 200, `^` + header + `\}$`},
		{"POST", "/v3beta/kv/range", "\ufeff" + `{"key":"aw==","sort_order":"DESCEND"}` + "\r\n", 200, `^` + header + `\}$`},
		{"POST", "/v3/cluster/member/list", "", 200, `"clientURLs":\["http://a"\]`},
		{"POST", "/v3/lease/keepalive", `{"ID":1}{"ID":"2"}`, 200, `^(\{"result":` + header + `,"ID":"[12]","TTL":"5"\}\}\n){2}$`},
		{"POST", "/v3/kv/put", `{}`, 400, `^\{"error":"etcdserver: key is not provided","code":3,"message":"etcdserver: key is not provided"\}$`},
		{"POST", "/v3/kv/put", `{"key":"not base64!"}`, 400, `"code":3,.*not a request of this call.*key`},
		{"POST", "/v3/kv/put", `{"key":"aw=="}{}`, 400, `more after the first value`},
		{"POST", "/v3/kv/put", strings.Repeat(" ", 3<<20), 400, `etcdserver: request is too large`},
		{"POST", "/v3/watch", `{`, 400, `^\{"error":\{"code":3,"grpc_code":3,"http_code":400,"http_status":"Bad Request","message":"tidal: `},
		{"POST", "/v3/auth/authenticate", `{"name":"a"}`, 400, `"code":9,"message":"etcdserver: authentication is not enabled"`},
		{"POST", "/v3/maintenance/snapshot", `{}`, 501, `tidal backup create`},
		{"POST", "/v3/nothing", `{}`, 501, `"code":12`},
		{"GET", "/v3/kv/range", "", 405, `takes POST`},
	} {
		synctest.Test(t, func(t *testing.T) {
			resp := newRig(t).request(c.method, c.path, c.body)
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if err != nil || resp.StatusCode != c.status || !regexp.MustCompile(c.want).Match(body) {
				t.Errorf("%s %.40q: %d %s, %v; want %d %s", c.path, c.body, resp.StatusCode, body, err, c.status, c.want)
			}
			<-time.After(time.Second) // net/http lingers on a connection whose request it has not read to the end
		})
	}
}

func TestGatewayWatchLastsUntilCallersDrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		resp := g.request("POST", "/v3/watch", `{"create_request":{"key":"aw==","progress_notify":true}}`)
		defer resp.Body.Close()
		lines, begun := bufio.NewScanner(resp.Body), time.Now()
		if !lines.Scan() || !strings.Contains(lines.Text(), `"created":true`) {
			t.Fatalf("the first line is %q", lines.Text())
		}
		g.Draining()
		for time.Since(begun) < 6*time.Minute { // beyond every timeout of a request
			if !lines.Scan() || !strings.HasPrefix(lines.Text(), `{"result":`) {
				t.Fatalf("after %v the watch got %q", time.Since(begun), lines.Text())
			}
		}
		g.DrainEtcdClients()
		var last string
		for lines.Scan() {
			last = lines.Text()
		}
		if !strings.HasPrefix(last, `{"error":{"code":14,"grpc_code":14,"http_code":503,"http_status":"Service Unavailable",`) || lines.Err() != nil {
			t.Errorf("the watch ended with %q, %v", last, lines.Err())
		}
	})
}

func TestGatewayWatchEndsWhenItsClientLeaves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		resp := g.request("POST", "/v3/watch", `{"create_request":{"key":"aw=="}}`)
		before := g.rows.Watches()
		must(t, resp.Body.Close())
		synctest.Wait()
		if before != 1 || g.rows.Watches() != 0 {
			t.Errorf("there were %d watches, and there are %d", before, g.rows.Watches())
		}
	})
}

func FuzzGateway(f *testing.F) {
	f.Add(`{"compare":[{"key":"aw==","target":"MOD","mod_revision":"1"}],"success":[{"request_txn":{"failure":[{"request_put":{"key":"aw=="}}]}}]}`)
	f.Add(`{"ID":1} {"ID":2}`)
	f.Fuzz(func(t *testing.T, body string) {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t)
			for _, path := range []string{"/v3/kv/txn", "/v3/kv/range", "/v3/lease/keepalive"} {
				resp := g.request("POST", path, body)
				text, err := io.ReadAll(resp.Body)
				must(t, resp.Body.Close())
				if first, _, _ := strings.Cut(string(text), "\n"); err != nil || resp.StatusCode >= 500 || !json.Valid([]byte(first)) {
					t.Errorf("%s: %d %s, %v", path, resp.StatusCode, text, err)
				}
			}
		})
	})
}
