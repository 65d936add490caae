package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/certs/delivery"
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

	ask := func(l net.Listener, name string, most time.Duration) checkEntry {
		ctx, cancel := context.WithTimeout(t.Context(), most)
		defer cancel()
		e := serverEntry(l.Addr().String(), name)
		new(app).probe(ctx, &e, pair, nil)
		return e
	}
	good := ask(healthy, "", time.Minute)
	if good.Name != "a" || good.Serial != pki.Serial(node.Leaf()) || good.Silent || good.State != pki.StateOK || !strings.Contains(good.Problem, "503") {
		t.Fatalf("a server that is not ready: %+v", good)
	}
	b, c := ask(gone, "b", time.Minute), ask(frozen, "c", 300*time.Millisecond)
	for _, e := range []checkEntry{b, c} {
		if !e.Silent || e.State != "" || e.Problem == "" || e.Hint == "" {
			t.Errorf("a silent server: %+v", e)
		}
	}
	expired := checkEntry{Entry: pki.Entry{State: pki.StateExpired}}
	for _, tt := range []struct {
		all  []checkEntry
		code fault.Code
		say  string
	}{
		{[]checkEntry{good}, fault.OK, ""},
		{[]checkEntry{good, b, c}, fault.Degraded, "certificates: 2 not known, since the server does not answer"},
		{[]checkEntry{b, c}, fault.Unreachable, "2 not known"},
		{[]checkEntry{expired, b}, fault.Failed, "1 expired, 1 not known"},
	} {
		err := checkedVerdict(tt.all)
		if fault.CodeOf(err) != tt.code || (err != nil && !strings.Contains(err.Error(), tt.say)) {
			t.Errorf("%v, exit %d; want %q, exit %d", err, fault.CodeOf(err), tt.say, tt.code)
		}
	}
	var stdout, stderr bytes.Buffer
	a := &app{console.App{Stdout: &stdout, Stderr: &stderr}}
	if err := a.printChecked(&checkReport{Certificates: []checkEntry{c}}, console.FormatTable); err != nil || !strings.Contains(stdout.String(), "served  c     no answer  -") {
		t.Errorf("%v\n%s", err, stdout.String())
	}
}

func TestSerialsThatBeginAlikeAreShownByTheirEnds(t *testing.T) {
	const serial = "4ed47640aaaa9121"
	for issued, want := range map[string]string{"4ed47640aaaa9122": "aaaa9121", serial: "4ed47640", "": "4ed47640"} {
		checked := &delivery.Checked{Issued: issued}
		checked.Serial = serial

		if got := serialShortener([]*delivery.Checked{checked})(serial); got != want {
			t.Errorf("beside %q the serial is shown as %s, want %s", issued, got, want)
		}
	}
}
