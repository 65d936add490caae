package server_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"tidal/node/api"
)

// A client that sends the whole value before it reads gets the 413, also
// over TLS, where a connection that closes under it takes the answer away.
func TestClientThatSendsWholeValueGets413(t *testing.T) {
	g := newFixture(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	web := g.HTTPServer()
	conf := &tls.Config{Certificates: []tls.Certificate{shortLivedCert(t, time.Hour)}, ClientAuth: tls.RequestClientCert}
	served := make(chan error, 1)
	go func() { served <- web.Serve(tls.NewListener(l, conf)) }()
	defer func() {
		_ = web.Close()
		<-served
	}()
	for _, size := range []int{api.MaxValue + 1, 9 << 20} {
		c, err := tls.Dial("tcp", l.Addr().String(), &tls.Config{InsecureSkipVerify: true, Certificates: conf.Certificates})
		if err != nil {
			t.Fatal(err)
		}
		head := fmt.Sprintf("PUT %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", rowK, size)
		if _, err = io.WriteString(c, head); err == nil {
			_, err = c.Write(make([]byte, size))
		}
		if err != nil {
			t.Fatalf("%d bytes: the server does not read them: %v", size, err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			t.Fatalf("%d bytes: %v", size, err)
		}
		if p := resp.StatusCode; p != http.StatusRequestEntityTooLarge {
			t.Errorf("%d bytes: %d", size, p)
		}
		_, _ = resp.Body.Close(), c.Close()
	}
}
