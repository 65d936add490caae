package audit

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// The certificate of a silent server is unknown, not broken.
func TestCheckReportsSilentServerAsUnknown(t *testing.T) {
	dir := t.TempDir()
	if _, err := pki.Gen(t.Context(), dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}}}, time.Now()); err != nil {
		t.Fatal(err)
	}
	pair, err := pki.LoadClient(pki.ClientFiles(dir, "admin"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	node, err := pki.LoadServer(pki.NodeFiles(dir, "a"), "prod", "a", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	listen := func() net.Listener {
		l, listenErr := net.Listen("tcp", "127.0.0.1:0")
		if listenErr != nil {
			t.Fatal(listenErr)
		}
		t.Cleanup(func() { _ = l.Close() })
		return l
	}
	healthy, frozen, gone := listen(), listen(), listen()
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })}
	go srv.Serve(tls.NewListener(healthy, node.ServerTLS()))
	t.Cleanup(func() { _ = srv.Close() })
	_ = gone.Close()

	ask := func(l net.Listener, name string, most time.Duration) Entry {
		ctx, cancel := context.WithTimeout(t.Context(), most)
		defer cancel()
		e := serverEntry(l.Addr().String(), name)
		probe(ctx, nil, &e, pair, nil)
		return e
	}
	good := ask(healthy, "", time.Minute)
	if good.Name != "a" || good.Serial != pki.Serial(node.Leaf()) || good.Silent || good.State != pki.StateOK || !strings.Contains(good.Problem, "503") {
		t.Fatalf("a server that is not ready: %+v", good)
	}
	b, c := ask(gone, "b", time.Minute), ask(frozen, "c", 300*time.Millisecond)
	for _, e := range []Entry{b, c} {
		if !e.Silent || e.State != "" || e.Problem == "" || e.Hint == "" {
			t.Errorf("a silent server: %+v", e)
		}
	}
	expired := Entry{Entry: pki.Entry{State: pki.StateExpired}}
	for _, tt := range []struct {
		all  []Entry
		code fault.Code
		say  string
	}{
		{[]Entry{good}, fault.OK, ""},
		{[]Entry{good, b, c}, fault.Degraded, "certificates: 2 not known, since the server does not answer"},
		{[]Entry{b, c}, fault.Unreachable, "2 not known"},
		{[]Entry{expired, b}, fault.Failed, "1 expired, 1 not known"},
	} {
		err := Verdict(tt.all)
		if fault.CodeOf(err) != tt.code || (err != nil && !strings.Contains(err.Error(), tt.say)) {
			t.Errorf("%v, exit %d; want %q, exit %d", err, fault.CodeOf(err), tt.say, tt.code)
		}
	}
}
