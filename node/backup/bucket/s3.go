package bucket

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"tidal/node/kit/fault"
)

const (
	// attempts is the number of tries for one request. Callers that can wait try again themselves.
	attempts = 3
	// markerSearch is the number of versions among which IsDeleted looks: one page of a list.
	markerSearch = 1000
)

// s3 is a Store under a prefix of a bucket.
type s3 struct {
	client         *minio.Core
	bucket, prefix string
	warn           func(message string)
	unconditional  atomic.Bool // the server takes no If-None-Match on a write
}

func urlError(format string, args ...any) error {
	return fault.Mark(fmt.Errorf(format, args...), ErrURL)
}

func openS3(location string, o Options) (*s3, error) {
	scheme, rest, _ := strings.Cut(location, "://")
	name, prefix, _ := strings.Cut(rest, "/")
	if !strings.EqualFold(scheme, "s3") {
		return nil, urlError("a URL has the form s3://BUCKET/PREFIX, and this one begins with %.12q", location)
	}
	if err := s3utils.CheckValidBucketName(name); err != nil {
		return nil, urlError("the URL does not name a bucket: %s", strings.ToLower(err.Error()))
	}

	endpoint, err := url.Parse(cmp.Or(o.Endpoint, o.first("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"), "https://s3.amazonaws.com"))
	if err != nil || (endpoint.Scheme != "http" && endpoint.Scheme != "https") || endpoint.Host == "" || strings.Trim(endpoint.Path, "/") != "" || endpoint.User != nil {
		return nil, urlError("the S3 endpoint is not a URL such as https://s3.example.com")
	}

	transport, err := o.transport()
	if err != nil {
		return nil, err
	}
	secrets, err := o.credentials(transport)
	if err != nil {
		return nil, err
	}

	client, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds: secrets, Secure: endpoint.Scheme == "https", Region: o.region(), Transport: newS3Transport(transport, o), MaxRetries: attempts,
	})
	if err != nil {
		return nil, urlError("the S3 endpoint: %w", err)
	}

	s := &s3{client: client, bucket: name, prefix: strings.TrimPrefix(path.Clean("/"+prefix), "/"), warn: o.Warn}
	s.unconditional.Store(s3utils.IsGoogleEndpoint(*endpoint)) // Google has conditions of its own
	return s, nil
}

func (s *s3) key(name string) string { return path.Join(s.prefix, name) }

func (s *s3) url(name string) string { return "s3://" + path.Join(s.bucket, s.key(name)) }

// describe names the object of an error, which may be nil, and marks its kind.
func (s *s3) describe(name string, err error) error {
	switch answer := minio.ToErrorResponse(err); {
	case err == nil:
		return nil
	case answer.StatusCode != 0:
		err = answerError(answer)
	case errors.Is(err, errNotS3):
		err = settingsError("200 OK, but %w", errNotS3)
	case errors.Is(err, fs.ErrNotExist): // a file of the credentials is missing, and not the object
		err = settingsError("the credentials of the bucket: %s", err.Error())
	}
	return fmt.Errorf("%s: %w", s.url(name), err)
}

// answerError names the cause of a server's answer, and marks its kind.
func answerError(answer minio.ErrorResponse) error {
	status := answer.StatusCode
	err := fmt.Errorf("%s: %w", answer.Code, answer)
	fromS3 := answer.XMLName.Local != ""
	if !fromS3 { // minio-go has made up the code
		err = fmt.Errorf("%d %s", status, http.StatusText(status))
	}
	switch {
	case !fromS3 && (status == http.StatusNotFound || status == http.StatusOK):
		return settingsError("%w, but %w", err, errNotS3)
	case answer.Code == minio.NoSuchKey:
		return fault.Mark(err, fs.ErrNotExist)
	case answer.Code == "InvalidObjectState":
		return fault.Mark(fmt.Errorf("%w: %w", ErrCold, err), ErrRefused)
	case status == http.StatusInsufficientStorage, strings.HasSuffix(answer.Code, "QuotaExceeded"):
		return fullError(err)
	case answer.Code == "ExpiredToken":
		return settingsError("the credentials have expired: %w", err)
	case answer.Code == "RequestTimeTooSkewed":
		return settingsError("the clocks of this machine and of the bucket differ: %w", err)
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests:
	case slices.Contains([]string{"RequestTimeout", "SlowDown", "OperationAborted", "ConditionalRequestConflict"}, answer.Code):
	case status >= http.StatusMultipleChoices && status < http.StatusInternalServerError:
		return fault.Mark(err, ErrRefused)
	}
	return err
}

// Get implements Store.
func (s *s3) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	body, _, _, err := s.client.GetObject(ctx, s.bucket, s.key(name), minio.GetObjectOptions{})
	return body, s.describe(name, err)
}

// List implements Store.
func (s *s3) List(ctx context.Context, folder string) (all []Entry, _ error) {
	prefix := strings.TrimPrefix(s.key(folder)+"/", "/")
	for object := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: prefix}) {
		if object.Err != nil {
			return nil, s.describe(folder, object.Err)
		}
		name, isFolder := strings.CutSuffix(strings.TrimPrefix(object.Key, prefix), "/")
		if name != "" {
			cold := object.StorageClass == "GLACIER" || object.StorageClass == "DEEP_ARCHIVE"
			all = append(all, Entry{Name: name, Size: object.Size, Folder: isFolder, Cold: cold})
		}
	}
	return all, ctx.Err() // the list ends in silence with its context
}

// Delete implements Store.
func (s *s3) Delete(ctx context.Context, name string) error {
	err := s.describe(name, s.client.RemoveObject(ctx, s.bucket, s.key(name), minio.RemoveObjectOptions{}))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// IsDeleted reports whether delete markers hide the object that a store's location names, or objects
// in the store for whose names counts is true. It is false if the versions cannot be listed.
func IsDeleted(ctx context.Context, store Store, counts func(name string) bool) bool {
	s, ok := store.(*s3)
	if !ok {
		return false
	}
	folder := strings.TrimPrefix(s.prefix+"/", "/")
	if s.hasDeleteMarker(ctx, folder, counts) {
		return true
	}
	return s.prefix != "" && s.hasDeleteMarker(ctx, s.prefix, func(rest string) bool { return rest == "" })
}

// hasDeleteMarker looks for a deleted key with a prefix. counts gets the rest of each such key.
func (s *s3) hasDeleteMarker(ctx context.Context, prefix string, counts func(rest string) bool) bool {
	seen := 0
	for version := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: prefix, Recursive: true, WithVersions: true}) {
		if version.IsDeleteMarker && version.IsLatest && counts(strings.TrimPrefix(version.Key, prefix)) {
			return true
		}
		seen++
		if seen == markerSearch {
			break
		}
	}
	return false
}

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
