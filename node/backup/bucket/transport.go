package bucket

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	// idleConnections is the number of objects that a restore fetches at once.
	idleConnections = 32
	// stallTimeout ends a transfer in which no byte moves.
	stallTimeout = time.Minute
	// largeBody is the size above which a request asks before it sends its body.
	largeBody = 256 << 10
	// sniffBytes is the start of an answer that shows its kind.
	sniffBytes = 512
)

var errNotS3 = errors.New("the answer is not from S3: check the endpoint, and the route of a gateway before the bucket")

// s3Transport fails a success that is not from S3. minio-go takes a web page for an empty list, or for a stored object.
type s3Transport struct{ next http.RoundTripper }

// newS3Transport adjusts t for transfers of objects, and wraps it.
func newS3Transport(t *http.Transport, o Options) s3Transport {
	dial := t.DialContext
	if o.Dial != nil {
		dial = o.Dial
	}
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return timedConn{conn}, nil
	}
	t.MaxIdleConnsPerHost = idleConnections
	t.ExpectContinueTimeout = time.Second
	return s3Transport{t}
}

func (t s3Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.ContentLength > largeBody { // a gateway that refuses a body in flight resets the connection, and its answer is lost
		req = req.Clone(req.Context())
		req.Header.Set("Expect", "100-continue")
	}
	res, err := t.next.RoundTrip(req)
	if err != nil || res.StatusCode != http.StatusOK {
		return res, err
	}
	body := bufio.NewReaderSize(res.Body, sniffBytes)
	start, err := body.Peek(sniffBytes)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, errors.Join(err, res.Body.Close())
	}
	if !isFromS3(req, res.Header, start) {
		return nil, errors.Join(errNotS3, res.Body.Close())
	}
	res.Body = struct {
		io.Reader
		io.Closer
	}{body, res.Body}
	return res, nil
}

// isFromS3 judges an answer with the status 200 by the start of its body.
func isFromS3(req *http.Request, header http.Header, start []byte) bool {
	// Servers mislabel their answers, so Content-Type is no guide. A part of a backup may begin like a tag by chance.
	beginsWithTag := strings.HasPrefix(http.DetectContentType(start), "text/html")
	isBinary := slices.ContainsFunc(start, func(b byte) bool { return b < '\t' })
	switch {
	case beginsWithTag && !isBinary:
		return false
	case req.Method == http.MethodPut:
		return header.Get("ETag") != ""
	case req.URL.Query().Has("list-type"):
		return bytes.Contains(start, []byte("List"))
	}
	return true
}

// timedConn moves both deadlines with each call, because the read of an answer already waits during an upload.
type timedConn struct{ net.Conn }

func (c timedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout)) // the read reports a closed connection
	return c.Conn.Read(p)
}

func (c timedConn) Write(p []byte) (int, error) {
	deadline := time.Now().Add(stallTimeout)
	_ = c.SetDeadline(deadline) // the write reports a closed connection
	n, err := c.Conn.Write(p)
	if err != nil && !time.Now().Before(deadline) { // the reader may have noticed first, and closed the connection
		return n, os.ErrDeadlineExceeded
	}
	return n, err
}
