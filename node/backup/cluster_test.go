package backup_test

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

// cluster is a fake of nodes a, b and c, for a synctest bubble. Node a owns the tables that it holds.
type cluster struct {
	t       *testing.T
	conns   chan net.Conn
	ended   chan struct{}
	holders map[string]string // by table: a letter for each node
	keys    []string          // of every table; the value is the key
	down    string            // nodes that have no lease and accept no connection
	frozen  string            // nodes that accept connections, and never answer
	// breaks is called in the middle of each export, and returns whether that breaks off.
	breaks func(node string) bool
	routes map[string]http.HandlerFunc // replace the answers for some paths
	// table changes the description of each table in the status. It may be nil.
	table func(*api.Table)

	mu     sync.Mutex // guards frozen and writes
	writes []string   // the method, the path and the body of each request that is no GET
}

func newCluster(t *testing.T, holders map[string]string) *cluster {
	t.Helper()
	c := &cluster{t: t, conns: make(chan net.Conn), ended: make(chan struct{}), holders: holders, keys: []string{"1", "2", "3"}}
	c.routes = map[string]http.HandlerFunc{}
	mux := http.NewServeMux()
	mux.HandleFunc("/cluster/status", c.status)
	mux.HandleFunc("/cluster/status/local", func(w http.ResponseWriter, r *http.Request) {
		writeJSON(w, api.LocalStatus{Node: r.Host, ClusterID: api.ClusterID{1}, Ready: true})
	})
	mux.HandleFunc("/v1/access", answerWith(api.AccessList{}))
	mux.HandleFunc("/v1/cluster/defaults", answerWith(api.Defaults{}))
	mux.HandleFunc("/v1/certs/registry", answerWith(api.Registry{}))
	mux.HandleFunc("/v1/certs/revoked", answerWith(api.RevocationList{}))
	mux.HandleFunc("/v1/cluster/revisions", answerWith(struct{}{}))
	mux.HandleFunc("/v1/tables/{table}/export", c.export)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.hangIfFrozen(r.Host)
		c.noteWrite(r)
		if replaced := c.routes[r.URL.Path]; replaced != nil {
			replaced(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})}
	go server.Serve(c)
	t.Cleanup(func() { server.Close() })
	return c
}

func (c *cluster) Accept() (net.Conn, error) {
	select {
	case conn := <-c.conns:
		return conn, nil
	case <-c.ended:
		return nil, net.ErrClosed
	}
}

func (c *cluster) Close() error   { close(c.ended); return nil }
func (c *cluster) Addr() net.Addr { return &net.TCPAddr{} }

// client returns a client whose endpoint is node a.
func (c *cluster) client() *client.Client {
	cl, err := client.New(client.Options{Endpoints: []string{"http://a"}, Dial: func(_ context.Context, _, address string) (net.Conn, error) {
		if strings.Contains(c.down, address[:1]) {
			return nil, &net.OpError{Op: "dial", Err: net.ErrClosed}
		}
		near, far := net.Pipe()
		select {
		case c.conns <- far:
			return near, nil
		case <-c.ended: // The dial of a cancelled probe may outlive the test.
			return nil, net.ErrClosed
		}
	}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(cl.Close)
	return cl
}

func (c *cluster) freeze(nodes string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = nodes
}

func (c *cluster) hangIfFrozen(node string) {
	c.mu.Lock()
	frozen := strings.Contains(c.frozen, node)
	c.mu.Unlock()
	if frozen {
		<-c.ended
	}
}

func (c *cluster) noteWrite(r *http.Request) {
	if r.Method == http.MethodGet {
		return
	}
	body, _ := io.ReadAll(r.Body)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes = append(c.writes, r.Method+" "+r.URL.Path+" "+string(body))
}

// written returns the requests that were no GET, in their order.
func (c *cluster) written() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.writes)
}

func answerWith[T any](v T) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, v) }
}

func refuseWith(code api.Code) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { refuse(w, code) }
}

// exportOf answers with the export of a table that has the given rows.
func exportOf(start api.Export, rows ...api.Change) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, start)
		for i := range rows {
			w.Write(api.AppendChange(nil, &rows[i]))
		}
		writeJSON(w, api.ExportEnd{Rows: int64(len(rows))})
	}
}

func writeJSON[T any](w http.ResponseWriter, v T) {
	if err := json.NewEncoder(w).Encode(v); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func refuse(w http.ResponseWriter, code api.Code) {
	w.WriteHeader(api.KindOf(code).Status)
	writeJSON(w, api.Problem{Code: code, Detail: string(code)})
}

func (c *cluster) status(w http.ResponseWriter, r *http.Request) {
	s := api.Status{Cluster: "fake", ClusterID: api.ClusterID{1}, Node: r.Host}
	for node := range strings.SplitSeq("abc", "") {
		s.Members = append(s.Members, api.Member{Node: node, Address: "http://" + node, Voter: true, Live: !strings.Contains(c.down, node)})
	}
	for _, name := range slices.Sorted(maps.Keys(c.holders)) {
		t := api.Table{Name: name, Owner: c.holders[name][:1]}
		for node := range strings.SplitSeq(c.holders[name], "") {
			t.Replicas = append(t.Replicas, api.Replica{Node: node, Voter: true})
		}
		if c.table != nil {
			c.table(&t)
		}
		s.Tables = append(s.Tables, t)
	}
	writeJSON(w, s)
}

func (c *cluster) export(w http.ResponseWriter, r *http.Request) {
	if strings.Contains(c.down, c.holders[r.PathValue("table")]) {
		refuse(w, api.CodeNoOwner)
		return
	}
	writeJSON(w, api.Export{ClusterID: api.ClusterID{1}, Node: r.Host})
	for i, key := range c.keys {
		w.Write(api.AppendChange(nil, &api.Change{Key: key, Value: []byte(key)}))
		http.NewResponseController(w).Flush()
		if i == 1 && c.breaks != nil && c.breaks(r.Host) {
			c.hangIfFrozen(r.Host)
			return
		}
	}
	writeJSON(w, api.ExportEnd{Rows: int64(len(c.keys))})
}
