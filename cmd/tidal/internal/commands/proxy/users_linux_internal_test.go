package proxy

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// isServed reports whether a listener for some users accepts a connection of this process.
func isServed(t *testing.T, users allowedUsers, at address) bool {
	t.Helper()
	l, err := users.listen(t.Context(), at, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	defer func() {
		l.Close()
		<-ended
	}()
	go func() {
		defer close(ended)
		if accepted, failed := l.Accept(); failed == nil {
			io.WriteString(accepted, "served")
			accepted.Close()
		}
	}()

	conn, err := net.Dial(at.network, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answer, _ := io.ReadAll(conn)
	return string(answer) == "served"
}

func TestProxyServesOnlyItsOwnUserAndTheNamedOnes(t *testing.T) {
	t.Parallel()
	own := uint32(os.Geteuid())
	named, err := parseUsers([]string{strconv.Itoa(int(own + 1))})
	if err != nil || !named.ids[own+1] {
		t.Fatalf("got %v, %v", named, err)
	}
	strangers := map[uint32]bool{own + 1: true, own + 2: true}

	addresses := []address{{"tcp", "127.0.0.1:0"}, {"unix", filepath.Join(t.TempDir(), "s")}}
	if l, unsupported := net.Listen("tcp", "[::1]:0"); unsupported == nil {
		l.Close()
		addresses = append(addresses, address{"tcp", "[::1]:0"})
	}
	for _, at := range addresses {
		if !isServed(t, named, at) {
			t.Errorf("%v: the proxy's own user is refused", at)
		}
		if isServed(t, allowedUsers{ids: strangers}, at) {
			t.Errorf("%v: the proxy of other users serves this one", at)
		}
		if !isServed(t, allowedUsers{ids: strangers, everybody: true}, at) {
			t.Errorf("%v: a proxy for every user refuses this one", at)
		}
	}
}

// The kernel may report a closed socket as root's, and its request is still there to be read.
func TestClientThatHasClosedItsSocketHasNoUser(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()

	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if id, failed := peerUser(accepted); !errors.Is(failed, errPeerHasLeft) {
		t.Errorf("got the user %d, %v", id, failed)
	}
}
