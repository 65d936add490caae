package peer

import (
	"errors"
	"net"
	"slices"
	"testing"
)

// recordingSocket records each write, and answers it with writeErr.
type recordingSocket struct {
	net.Conn

	writes   []string
	writeErr error
}

func (s *recordingSocket) Write(p []byte) (int, error) {
	s.writes = append(s.writes, string(p))
	return len(p), s.writeErr
}

// TLS does not see the error of a write that was held back, so the batch has to report it.
func TestBatchReportsTheErrorOfTheSocket(t *testing.T) {
	conn := &batchingConn{Conn: &recordingSocket{writeErr: net.ErrClosed}}
	if err := writeAsOneBatch(conn, []byte("part")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the batch returned %v, want the error of the socket", err)
	}
}

// No flush follows the records that TLS writes by itself, such as an alert.
func TestWriteAfterABatchIsNotHeldBack(t *testing.T) {
	socket := &recordingSocket{}
	conn := &batchingConn{Conn: socket}
	if err := writeAsOneBatch(conn, []byte("part")); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write([]byte("alert")); err != nil {
		t.Fatal(err)
	}
	if want := []string{"part", "alert"}; !slices.Equal(socket.writes, want) {
		t.Errorf("the socket got %q, want %q", socket.writes, want)
	}
}
