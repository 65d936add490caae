package server_test

import (
	"bytes"
	"io"
	"net"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// transcript is the visible effect of the bytes that a client sent on one connection.
type transcript struct {
	requests []api.Request // that reached the router
	output   string        // all responses, with their header lines sorted
	closed   bool          // by the server
}

var responseHead = regexp.MustCompile(`HTTP/1\.[01] \d{3} [^\r]*\r\n([^\r]+\r\n)*\r\n`)

func sortHeaders(head string) string {
	lines := strings.Split(head, "\r\n")
	slices.Sort(lines[1 : len(lines)-2])
	return strings.Join(lines, "\r\n")
}

// replay sends input to a new server in writes of the given size, and waits until the server is
// idle. It also returns the number of lanes at that moment.
func replay(t *testing.T, input []byte, writeSize int, noLanes bool) (result transcript, lanes int) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var seen transcript
		var output bytes.Buffer
		g := newFixture(t)
		g.noLanes, g.resp.Value = noLanes, []byte("value")
		g.onRequest = func(req *api.Request) {
			mu.Lock()
			defer mu.Unlock()
			seen.requests = append(seen.requests, *req) // not cloned, so that a reused buffer shows
		}
		conn, _ := g.serve(t)
		go writeInPieces(conn, input, writeSize)
		// Longer than net/http delays a close, and shorter than any timeout of the server.
		_ = conn.SetReadDeadline(time.Now().Add(900 * time.Millisecond))
		_, err := io.Copy(&output, conn)
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		seen.closed, seen.output = err == nil, responseHead.ReplaceAllStringFunc(output.String(), sortHeaders)
		result, lanes = seen, g.Lanes()
	})
	return result, lanes
}

func writeInPieces(conn net.Conn, input []byte, size int) {
	for piece := range slices.Chunk(input, size) {
		if _, err := conn.Write(piece); err != nil {
			return
		}
	}
}

// TestReplayUsesBothPaths guards FuzzLane against comparing one implementation with itself.
func TestReplayUsesBothPaths(t *testing.T) {
	for noLanes, want := range map[bool]int{false: 1, true: 0} {
		got, lanes := replay(t, []byte(getRow+putRow), 7, noLanes)
		if lanes != want || len(got.requests) != 2 || len(responseHead.FindAllString(got.output, -1)) != 2 || got.closed {
			t.Errorf("noLanes %v: %d lanes, %+v", noLanes, lanes, got)
		}
	}
}

// FuzzLane sends the same bytes to a server with lanes and to one that uses only net/http. Both
// must execute the same requests, send the same responses, and agree on closing the connection.
// The input is sent twice: at the start of a connection, and on a lane.
func FuzzLane(f *testing.F) {
	// net/http's header limit of 64 KiB depends on how much it has read ahead.
	const maxInput = 32 << 10
	for i, c := range laneCases {
		if len(c.text) < maxInput {
			f.Add([]byte(c.text+putRow), []uint16{9000, 16, 100}[i%3])
		}
	}
	for _, text := range []string{
		"POST " + rowK + " HTTP/1.1\r\nHost: a\r\n\r\n\r\n" + getRow,
		"PUT " + rowK + " HTTP/1.1\r\nHost: a\r\nIf-Match: *\r\nContent-Length: 2\r\n\r\nxy" + putRow + getRow,
		"GET /v1/tables/t?/rows/k HTTP/1.1\r\nHost: a\r\n\r\n",
		"GET " + rowK + " HTTP/1.1\r\nno header\r\n",
		"no request\r\n",
		putRow + "\n",
		strings.TrimSuffix(putRow, "v"),
		strings.Repeat(putRow, 70) + "GET /health HTTP/1.1\r\nHost: a\r\n\r\n" + getRow, // crosses the read buffer
	} {
		f.Add([]byte(text), uint16(0))
		f.Add([]byte(text), uint16(9000))
	}
	f.Fuzz(func(t *testing.T, data []byte, writeSize uint16) {
		if len(data) > maxInput {
			t.Skip("the input is over the size limit of this comparison")
		}
		for _, input := range [][]byte{data, append([]byte(getRow), data...)} {
			got, _ := replay(t, input, int(writeSize)+1, false)
			want, _ := replay(t, input, int(writeSize)+1, true)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("input %q\nlane:     %q, closed %v, %+v\nnet/http: %q, closed %v, %+v",
					input, got.output, got.closed, got.requests, want.output, want.closed, want.requests)
			}
		}
	})
}
