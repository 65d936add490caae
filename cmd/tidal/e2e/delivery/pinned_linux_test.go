package delivery_test

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"testing"

	"tidal/node/kit/fault"
)

// servePinned answers like a port of NATS with pinned_certs: it completes any handshake, and then hangs up on a
// client whose key is not that of a file's certificate.
func (s *site) servePinned(pinnedFile string) net.Addr {
	pinned := s.certificate(pinnedFile).RawSubjectPublicKeyInfo
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)

	answer := func(raw net.Conn) {
		defer raw.Close()
		pair, _ := tls.LoadX509KeyPair(s.path("a/loaded/tls.crt"), s.path("a/loaded/tls.key")) // Without it, the handshake fails.
		fmt.Fprint(raw, "INFO {}\r\n")
		conn := tls.Server(raw, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert})

		_, readErr := bufio.NewReader(conn).ReadString('\n')
		if readErr == nil && bytes.Equal(conn.ConnectionState().PeerCertificates[0].RawSubjectPublicKeyInfo, pinned) {
			fmt.Fprint(conn, "PONG\r\n")
		}
	}

	var serving sync.WaitGroup
	serving.Go(func() {
		for raw, closed := listener.Accept(); closed == nil; raw, closed = listener.Accept() {
			serving.Go(func() { answer(raw) })
		}
	})
	s.t.Cleanup(func() {
		_ = listener.Close()
		serving.Wait()
	})
	return listener.Addr()
}

func TestPinnedKeyIsNotReplacedAndCanBeKept(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("a/tls/tls", "a", 70*day)
	s.loadAll()
	s.editRecipe(reloadLine, reloadLine+"\nserved = ['{address}', '{further}']")
	s.editRecipe("a.address =", fmt.Sprintf("a.further = 'nats://%s'\nb.further = %q\na.address =", s.servePinned("a/tls/tls.crt"), s.address("b")))

	s.tidal(renew, fault.Refused, "hangs up after the handshake.*set keep_key = true")
	s.wantUntouched()

	s.editRecipe(reloadLine, reloadLine+"\nkeep_key = true")
	s.tidal(renew, fault.OK, "has signed for node a")
}
