package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// fakeNode answers like a node that has one table, and one row in it.
type fakeNode struct {
	*httptest.Server
	status api.Status
	asked  []string // "METHOD path?query body"
}

// checkedTable is a table whose second replica is in the state of its name.
func checkedTable(state string) api.TableCheck {
	hash := "0123456789abcdef0123456789abcdef"
	c := api.TableCheck{Table: state, ID: 2, Position: "2-12", Replicas: []api.CheckedReplica{
		{Node: "a", ID: "1", State: api.ReplicaSame, Hash: hash}, {Node: "b", ID: "2", State: api.ReplicaState(state), Hash: hash},
	}}
	if b := &c.Replicas[1]; b.State == api.ReplicaUnchecked {
		b.Hash, b.Why = "", "it cannot be reached"
	}
	return c
}

// conditionsOf returns the conditions of a write, and its key if it was chosen.
func conditionsOf(r *http.Request) string {
	s := ""
	if v := r.Header["If-Match"]; len(v) > 0 {
		s += " if-match " + strings.Join(v, ",")
	}
	if v := r.Header["If-None-Match"]; len(v) > 0 {
		s += " if-none-match " + strings.Join(v, ",")
	}
	if k := r.Header.Get(api.HeaderIdempotency); k != "" && len(k) < 10 {
		s += " key " + k
	}
	return s
}

func newFakeNode(t *testing.T) *fakeNode {
	t.Helper()
	lag := int64(3)
	table := api.Table{Name: "t", ID: 2, Owner: "a", Place: "b", Term: 4, State: api.TableMoving, Replicas: []api.Replica{
		{Node: "a", ID: "11", Voter: true, Live: true}, {Node: "b", ID: "12", Live: true, Lag: &lag},
	}}
	n := &fakeNode{status: api.Status{
		Cluster: "prod", ClusterID: api.ClusterID{1}, Node: "a", MetaLeader: "a", MetaTerm: 7, Tables: []api.Table{table},
		Members: []api.Member{
			{Node: "a", Voter: true, Live: true, Lease: &api.Lease{
				Node: "a", Version: "v1", Zone: "z1", Incarnation: api.Incarnation{Node: "a", Start: 17},
			}},
			{Node: "b", Live: true, Silent: new(int64(10)), Lease: &api.Lease{Draining: true}}, // which has no address
		},
	}}
	n.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Prefer") == "" && !strings.HasSuffix(r.URL.Path, "/tidal-position") { // those are the client's own requests
			n.asked = append(n.asked, strings.TrimSpace(r.Method+" "+r.URL.RequestURI()+" "+string(body))+conditionsOf(r))
		}
		w.Header().Set(api.HeaderNode, "a")
		w.Header().Set("ETag", `"2-12"`)
		switch {
		case strings.HasSuffix(r.URL.Path, "/none"):
			w.WriteHeader(http.StatusNotFound)
			_ = json.NewEncoder(w).Encode(api.Problem{Code: api.CodeRowNotFound, Detail: "there is no row"})
		case strings.HasSuffix(r.URL.Path, "/check"):
			_ = json.NewEncoder(w).Encode(checkedTable(strings.Split(r.URL.Path, "/")[3]))
		case strings.HasSuffix(r.URL.Path, "/other"):
			w.WriteHeader(http.StatusPreconditionFailed)
			_ = json.NewEncoder(w).Encode(api.Problem{Code: api.CodePreconditionFailed, Detail: `the row's version is "2-12"`})
		case strings.HasSuffix(r.URL.Path, "/text"):
			w.Header().Set(api.HeaderLag, "5")
			_, _ = io.WriteString(w, "hé llo")
		case strings.Contains(r.URL.Path, "/rows/") && r.Method == http.MethodGet:
			w.Header().Set(api.HeaderLag, "5")
			_, _ = w.Write([]byte{0, 0xff, '\n'})
		case strings.Contains(r.URL.Path, "/rows/") && r.Method == http.MethodHead:
			w.Header().Set("Content-Length", "77")
			w.Header().Set(api.HeaderOwner, "b")
		case r.URL.Path == "/v1/nodes/c/replace":
			w.WriteHeader(http.StatusConflict)
			_ = json.NewEncoder(w).Encode(api.Problem{Code: api.CodeConflict, Detail: "node c is alive"})
		case strings.Contains(r.URL.Path, "/rows/"), strings.HasSuffix(r.URL.Path, "/replace"), r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusNoContent)
		case strings.HasPrefix(r.URL.Path, "/v1/nodes/b/"):
			w.WriteHeader(http.StatusConflict)
			code := api.CodeClaimed
			if strings.HasSuffix(r.URL.Path, "/restart") {
				code = api.CodeCheckFailed
			}
			_ = json.NewEncoder(w).Encode(api.Problem{Code: code, Detail: "no"})
		case strings.HasPrefix(r.URL.Path, "/v1/nodes/a/"):
			_ = json.NewEncoder(w).Encode(api.NodeReport{
				Node: "a", Phase: "serving", Draining: !strings.HasSuffix(r.URL.Path, "/undrain"), Incarnation: api.Incarnation{Node: "a", Start: 17},
				Claim: &api.Claim{By: "me", Epoch: 3, EndsIn: "10m0s"},
			})
		case r.URL.Path == "/cluster/status/local":
			_ = json.NewEncoder(w).Encode(api.LocalStatus{
				Node: "a", Incarnation: api.Incarnation{Node: "a", Start: 17}, Phase: "serving", Ready: true, Owned: 1,
			})
		case r.URL.Path == "/cluster/status":
			s := n.status
			s.Window = &api.Window{Matched: len(s.Tables), Total: len(s.Tables), States: map[api.TableState]int{}}
			s.Window.Broken = map[api.TableState][]string{}
			s.Window.Misplaced = &api.Misplaced{}
			for _, t := range s.Tables {
				s.Window.States[t.State]++
				if len(s.Window.Broken[t.State]) < api.NamedTables {
					s.Window.Broken[t.State] = append(s.Window.Broken[t.State], t.Name)
				}
				voters := slices.DeleteFunc(slices.Clone(t.Replicas), func(r api.Replica) bool { return !r.Voter })
				if len(voters) == 1 {
					s.Window.Misplaced.OneReplica.Add(t.Name)
				}
			}
			_ = json.NewEncoder(w).Encode(s)
		default:
			if r.Method == http.MethodPut {
				w.WriteHeader(http.StatusCreated)
				created := table
				created.History = api.HistoryDefault
				_ = json.NewEncoder(w).Encode(created)
				return
			}
			_ = json.NewEncoder(w).Encode(table)
		}
	}))
	n.status.Members[0].Lease.Address = n.URL
	t.Cleanup(n.Close)
	return n
}

// tidal runs a command line against the node.
func (n *fakeNode) tidal(t *testing.T, stdin string, words ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, talk bytes.Buffer
	args := append([]string{"tidal"}, words...)
	args = append(args, "--endpoint", n.URL)
	code = run(t.Context(), args, strings.NewReader(stdin), &out, &talk, func(string) (string, bool) { return "", false })
	return code, out.String(), talk.String()
}

// This test checks the requests, output and exit code of each command for a cluster.
// The cases cannot run in parallel, since urfave/cli keeps its help flag in a global variable.
func TestClusterCommandsSendRequestsAndPrintAnswers(t *testing.T) {
	const (
		says    = "cluster http://"
		members = "GET /cluster/status?limit=0&offset=0"
		every   = "GET /cluster/status?limit=1000&offset=0"
		local   = "GET /cluster/status/local?tables=false"
		listed  = "TABLE  STATE   OWNER  PLACE  TERM  REPLICAS\nt      moving  a      b      4     a,b\n"
	)
	tests := []struct {
		line, stdin string
		asks        string // "": nothing is asked
		code        fault.Code
		stdout      string // exactly, if it ends with a newline or is empty; else a part
		stderr      string // a part
	}{
		{line: "tables list", asks: every, stdout: listed},
		{line: "tables list -o json", asks: every, stdout: `"id": "0000000000000002"`},
		{line: "tables create t --replicas 2", asks: `PUT /v1/tables/t {"replicas":2}`, stdout: "t      moving  a      b      4     a,b", stderr: says},
		{line: "tables create t", asks: `PUT /v1/tables/t {}`, stdout: "TABLE", stderr: "table t is created"},
		{line: "tables create t -o json", asks: `PUT /v1/tables/t {}`, stdout: `"owner": "a"`, stderr: says},
		{line: "tables create T", code: fault.Usage, stderr: `table name "T"`},
		{line: "tables create t --replicas 8", code: fault.Usage, stderr: "want 1 to 7"},
		{line: "tables create", code: fault.Usage, stderr: "argument NAME is missing"},
		{line: "tables show t", asks: "GET /cluster/status?filter=name%3Dt&limit=1&offset=0", stdout: "\n12       b     false  true  3"},
		{line: "tables show t -o json", asks: "GET /cluster/status?filter=name%3Dt&limit=1&offset=0", stdout: `"term": 4`},
		{
			line: "tables move t --from a --to b --no-wait", asks: `POST /v1/tables/t/replicas {"from":"a","to":"b"}`,
			stdout: listed, stderr: says,
		},
		{
			line: "tables move t --from c --to a", asks: `POST /v1/tables/t/replicas {"from":"c","to":"a"}`,
			stdout: "t      moving  a      b      4     a,b", stderr: "table t: the replica is on a",
		},
		{
			line: "tables move t --from a --to b --timeout 1ms", asks: `POST /v1/tables/t/replicas {"from":"a","to":"b"}`,
			code: fault.NotReady, stderr: "is not on b within 1ms: the replica on b lacks 3 entries\nhint: the move continues: tidal tables show t",
		},
		{line: "tables move t --from a", code: fault.Usage, stderr: `--to is "": want a node id`},

		{line: "node replace b", stdin: "b\n", asks: "POST /v1/nodes/b/replace\nGET /cluster/status?consistency=linearizable\nGET /v1/tables/t/rows?limit=1\nGET /cluster/status\nGET /v1/certs/registry", stderr: `first set cluster.join = [`},
		{line: "node replace b", stdin: "y\n", code: fault.Refused, stderr: "not confirmed"},
		{line: "node replace b --yes", asks: "POST /v1/nodes/b/replace\nGET /cluster/status?consistency=linearizable\nGET /v1/tables/t/rows?limit=1\nGET /cluster/status\nGET /v1/certs/registry", stderr: says},
		{line: "node replace c --yes", asks: "POST /v1/nodes/c/replace\nGET /cluster/status", code: fault.Refused, stderr: "node c is alive (conflict)"},
		{line: "node replace B", code: fault.Usage, stderr: `"B" is not a node id`},

		{
			line: "tables check same", asks: "POST /v1/tables/same/check",
			stdout: "NODE  RAFT ID  STATE  HASH              WHY\na     1        same   0123456789abcdef  -\nb     2        same   0123456789abcdef  -\n",
		},
		{line: "tables check same -o json", asks: "POST /v1/tables/same/check", stdout: `"position": "2-12"`},
		{
			line: "tables check differs", asks: "POST /v1/tables/differs/check", stdout: "b     2        differs  0123456789abcdef",
			code: fault.Failed, stderr: "tidal: 1 of the 2 replicas of table differs differ at 2-12\nhint: a replica that differs",
		},
		{
			line: "tables check unchecked", asks: "POST /v1/tables/unchecked/check", stdout: "b     2        unchecked  -                 it cannot be reached",
			code: fault.Degraded, stderr: "tidal: 1 of the 2 replicas of table unchecked could not be compared",
		},
		{line: "tables check T", code: fault.Usage, stderr: `table name "T"`},

		{line: "tables remove t", stdin: "t\n", asks: "DELETE /v1/tables/t\nGET /v1/access", stderr: "table t is dropped"},
		{line: "tables remove t", stdin: "yes\n", code: fault.Refused, stderr: "not confirmed"},
		{line: "tables remove t", code: fault.Refused, stderr: "hint: --yes"},
		{line: "tables remove t --yes", asks: "DELETE /v1/tables/t\nGET /v1/access", stderr: says},

		{line: "rows put t k v", asks: "PUT /v1/tables/t/rows/k v", stdout: "\"2-12\"\n", stderr: says},
		{line: "rows put t a/b -", stdin: "\x00 v", asks: "PUT /v1/tables/t/rows/a%2Fb \x00 v", stdout: "\"2-12\"\n"},
		{line: "rows put t k v -o json", asks: "PUT /v1/tables/t/rows/k v", stdout: `"etag": "\"2-12\""`},
		{line: "rows put t k -", stdin: strings.Repeat("v", api.MaxValue+1), code: fault.Failed, stderr: "the limit is 1048576 bytes"},
		{line: "rows put t k", code: fault.Usage, stderr: "argument VALUE|- is missing"},
		{line: "rows get t k", asks: "GET /v1/tables/t/rows/k", stdout: "\x00\xff\n"},
		{line: "rows get t k --consistency local", asks: "GET /v1/tables/t/rows/k?consistency=local", stdout: "\x00\xff\n", stderr: "node a lacks 5 entries"},
		{line: "rows get t k -o wide", asks: "GET /v1/tables/t/rows/k", stdout: "VERSION  SIZE  NODE  OWNER  LAG  VALUE\n2-12     3     a     -      5    \"\\x00\\xff\\n\"\n"},
		{line: "rows get t text -o wide", asks: "GET /v1/tables/t/rows/text", stdout: "5    hé llo"},
		{line: "rows get t k -o json", asks: "GET /v1/tables/t/rows/k", stdout: `"value_base64": "AP8K"`},
		{line: "rows get t text -o json", asks: "GET /v1/tables/t/rows/text", stdout: `"value": "hé llo"`},
		{line: "rows get t k -o yaml", code: fault.Usage, stderr: "hint: use table, wide or json"},
		{line: "rows get t k --consistency=some", code: fault.Usage, stderr: "use linearizable or local"},
		{line: "rows get t none", asks: "GET /v1/tables/t/rows/none", code: fault.Failed, stderr: "tidal: get t/none: there is no row (row-not-found)\n"},
		{line: "rows get t " + strings.Repeat("k", 16385), code: fault.Usage, stderr: "16385 bytes"},
		{line: "rows show t k", asks: "HEAD /v1/tables/t/rows/k", stdout: "VERSION  SIZE  NODE  OWNER  LAG\n2-12     77    a     b      -\n"},
		{line: "rows show t k -o json", asks: "HEAD /v1/tables/t/rows/k", stdout: `"size": 77`},
		{line: "rows show t none", asks: "HEAD /v1/tables/t/rows/none", code: fault.Failed, stderr: "row-not-found"},
		{line: "rows remove t k", asks: "DELETE /v1/tables/t/rows/k", stderr: says},
		{line: `rows put t k v --if-match "2-12" --if-match 2-13`, asks: `PUT /v1/tables/t/rows/k v if-match "2-12","2-13"`, stdout: "\"2-12\"\n"},
		{line: "rows put t k v --if-match *", asks: "PUT /v1/tables/t/rows/k v if-match *", stdout: "\"2-12\"\n"},
		{line: "rows put t k v --if-none-match * --idempotency-key one", asks: "PUT /v1/tables/t/rows/k v if-none-match * key one", stdout: "\"2-12\"\n"},
		{line: "rows remove t k --if-match 2-12", asks: `DELETE /v1/tables/t/rows/k if-match "2-12"`},
		{
			line: "rows put t other v --if-match 2-11", asks: `PUT /v1/tables/t/rows/other v if-match "2-11"`,
			code: fault.Refused, stderr: `tidal: put t/other: the row's version is "2-12" (precondition-failed)`,
		},
		{line: "rows put t k v --if-match 2.12", code: fault.Usage, stderr: "hint: `tidal rows show TABLE KEY` prints the version"},
		{line: "rows put t k v --if-none-match 2-12", code: fault.Usage, stderr: `--if-none-match: "2-12" is not *`},
		{line: "rows put t k v --if-none-match * --if-match 2-12", code: fault.Usage, stderr: "exclude each other"},
		{line: "rows remove t k --idempotency-key " + strings.Repeat("k", 257), code: fault.Usage, stderr: "1 to 256 bytes"},

		{line: "node list", asks: members + "\n" + local, stdout: "a     serving   serving  1       leader   -      http://127.0.0.1:"},
		{line: "node list", asks: members + "\n" + local, stdout: "b     draining  -        0       learner  -      -"},
		{line: "node list -o json", asks: members + "\n" + local, stdout: `"tables_owned": 1`},
		{line: "node drain a --ttl 5m --allow-unavailable", stdout: "me, 10m0s left", stderr: says, asks: `POST /v1/nodes/a/drain {"ttl":"5m","by":"` + contexts.Claimant() + `"}`},
		{
			line: "node drain a --wait -o json --allow-unavailable", stdout: `"draining": true`, stderr: "node a owns nothing",
			asks: `POST /v1/nodes/a/drain {"ttl":"10m","by":"` + contexts.Claimant() + `"}` + "\n" + `POST /v1/nodes/a/drain {"ttl":"10m","epoch":3,"by":"` + contexts.Claimant() + `"}`,
		},
		{line: "node drain a --ttl 0s", code: fault.Usage, stderr: "want 1s to 24h"},
		{line: "node drain a --timeout x", code: fault.Usage, stderr: `--timeout is "x"`},
		{line: "node drain A", code: fault.Usage, stderr: `node id "A"`},
		{line: "node drain b --allow-unavailable", code: fault.Locked, stderr: "(claimed)", asks: `POST /v1/nodes/b/drain {"ttl":"10m","by":"` + contexts.Claimant() + `"}`},
		{line: "node undrain a", stdout: "serving", stderr: "takes tables again", asks: `POST /v1/nodes/a/undrain {"by":"` + contexts.Claimant() + `"}`},
		{line: "node restart a", stdout: "a.17.00000000", stderr: says, asks: `POST /v1/nodes/a/restart {"by":"` + contexts.Claimant() + `"}`},
		{line: "node restart b", code: fault.Refused, stderr: "(check-failed)", asks: `POST /v1/nodes/b/restart {"by":"` + contexts.Claimant() + `"}`},
		{line: "node restart", code: fault.Usage, stderr: "argument NODE is missing"},
		{line: "wait ready --timeout 1ns", code: fault.NotReady, stderr: "not within 1ns"},
		{line: "wait ready --timeout 0s", code: fault.Usage, stderr: "--timeout"},
		{line: "wait caught-up --node A", code: fault.Usage, stderr: `node id "A"`},

		{line: "status", asks: every + "\nGET /v1/rolls/last\n" + local, stdout: "a     serving   1       leader   http://127.0.0.1:"},
		{line: "status", asks: every + "\nGET /v1/rolls/last\n" + local, stdout: "b     draining  0       learner"},
		{line: "status", asks: every + "\nGET /v1/rolls/last\n" + local, stdout: "TABLE", stderr: "loses the tables that have one replica: t\n"},
		{line: "status -o json", asks: every + "\nGET /v1/rolls/last\n" + local, stdout: `"meta_leader": "a"`},
	}
	for _, tt := range tests {
		t.Run(tt.line, func(t *testing.T) {
			n := newFakeNode(t)
			code, stdout, stderr := n.tidal(t, tt.stdin, strings.Fields(tt.line)...)
			if code != int(tt.code) {
				t.Errorf("exit code %d, want %d", code, tt.code)
			}
			whole := tt.stdout == "" || strings.HasSuffix(tt.stdout, "\n")
			if (whole && stdout != tt.stdout) || !strings.Contains(stdout, tt.stdout) {
				t.Errorf("stdout %q\nwant   %q", stdout, tt.stdout)
			}
			if !strings.Contains(stderr, tt.stderr) {
				t.Errorf("stderr %q\nwant   %q", stderr, tt.stderr)
			}
			mayWarn := regexp.MustCompile(`^(node|tables remove|tables move) `).MatchString(tt.line)
			if mayWarn { // the requests for a warning precede the change
				for len(n.asked) > 0 && strings.HasPrefix(n.asked[0], "GET ") && !strings.HasPrefix(tt.asks, "GET ") {
					n.asked = n.asked[1:]
				}
			}
			if got := strings.Join(n.asked, "\n"); got != tt.asks {
				t.Errorf("asked %q, want %q", got, tt.asks)
			}
		})
	}
}

func TestDegradedClusterListsProblemsWithOwnExitCode(t *testing.T) {
	for want, spoil := range map[string]func(*api.Status){
		"the metadata has no leader":      func(s *api.Status) { s.MetaLeader = "" },
		"node b is down: it has no lease": func(s *api.Status) { s.Members[1].Live, s.Members[1].Lease = false, nil },
		"table t has no owner":            func(s *api.Status) { s.Tables[0].Owner, s.Tables[0].State = "", api.TableNoOwner },
		"tables t, t, t and 10 more have no owner": func(s *api.Status) {
			s.Tables = slices.Repeat([]api.Table{{Name: "t", State: api.TableNoOwner}}, 13)
		},
		"13 problems\n- node b is down": func(s *api.Status) { s.Members = slices.Repeat([]api.Member{{Node: "b"}}, 13) },
	} {
		for _, form := range []string{"table", "json"} {
			n := newFakeNode(t)
			spoil(&n.status)
			code, stdout, stderr := n.tidal(t, "", "status", "-o", form)
			if code != int(fault.Degraded) || !strings.Contains(stderr, "tidal: degraded: ") || !strings.Contains(stderr, want) || stdout == "" {
				t.Errorf("%s: exit code %d, stdout %q, stderr %q", want, code, stdout, stderr)
			}
		}
	}
}
