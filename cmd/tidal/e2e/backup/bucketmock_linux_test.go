package backup_test

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/backup/bucket"
)

// s3Fault reports whether it has answered a request in the server's place.
type s3Fault func(http.ResponseWriter, *http.Request) bool

// s3Mock serves the bucket "backups". An object's storage class is its name.
type s3Mock struct {
	mu               sync.Mutex
	fault            s3Fault
	objects, uploads map[string][]byte
	begun            int
}

func newS3Mock(fault s3Fault) *s3Mock {
	return &s3Mock{fault: fault, objects: map[string][]byte{}, uploads: map[string][]byte{}}
}

func (m *s3Mock) setFault(fault s3Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
}

func s3Env(endpoint string) map[string]string {
	return map[string]string{"AWS_ENDPOINT_URL": endpoint, "AWS_REGION": "here", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
}

// open returns a store whose connections all end at the mock, in memory, whatever the endpoint.
func (m *s3Mock) open(t *testing.T, env map[string]string) bucket.Store {
	t.Helper()
	return openWith(t, env, bucket.Options{Dial: inmemory.Serve(t, m).Dial})
}

func openWith(t *testing.T, env map[string]string, o bucket.Options) bucket.Store {
	t.Helper()
	if env == nil {
		env = s3Env("http://s3.invalid")
	}
	o.Env = func(name string) (string, bool) { return env[name], env[name] != "" }
	store, err := bucket.Open("s3://backups/prod", o)
	succeed(t, err)
	return store
}

func s3Document(code string) string {
	return "<Error><Code>" + code + "</Code><Message>no</Message></Error>"
}

// answering gives one answer to some methods, or to all.
func answering(status int, body string, methods ...string) s3Fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		if len(methods) > 0 && !slices.Contains(methods, r.Method) {
			return false
		}
		w.WriteHeader(status)
		io.WriteString(w, body)
		return true
	}
}

func writeOnly() s3Fault { return answering(403, s3Document("AccessDenied"), "HEAD", "GET") }

func rejectingConditions(status int, code string) s3Fault {
	return func(w http.ResponseWriter, r *http.Request) bool {
		return r.Header.Get("If-None-Match") != "" && answering(status, s3Document(code))(w, r)
	}
}

func (m *s3Mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	w.Header().Set("ETag", `"tag"`) // a web server sends both for a static page too
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	if fault != nil && fault(w, r) {
		return
	}
	status, body := m.apply(r)
	w.WriteHeader(status)
	io.WriteString(w, body)
}

func (m *s3Mock) apply(r *http.Request) (status int, answer string) {
	body, _ := io.ReadAll(r.Body)
	if strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING") {
		body, _ = io.ReadAll(httputil.NewChunkedReader(bytes.NewReader(body)))
	}
	sum := md5.Sum(body)
	m.mu.Lock()
	defer m.mu.Unlock()
	key, query := strings.TrimPrefix(r.URL.Path[1:], "backups/"), r.URL.Query()
	upload := query.Get("uploadId")
	object, exists := m.objects[key]
	switch {
	case r.Method == http.MethodPut && r.Header.Get("Content-Md5") != base64.StdEncoding.EncodeToString(sum[:]):
		return 400, s3Document("BadDigest")
	case query.Has("list-type"):
		return 200, m.list(query.Get("prefix"))
	case query.Has("uploads"):
		m.begun++
		m.uploads[fmt.Sprint(m.begun)] = []byte{}
		return 200, fmt.Sprintf("<InitiateMultipartUploadResult><UploadId>%d</UploadId></InitiateMultipartUploadResult>", m.begun)
	case upload != "" && m.uploads[upload] == nil:
		return 404, s3Document("NoSuchUpload")
	case query.Has("partNumber"):
		m.uploads[upload] = append(m.uploads[upload], body...)
		return 200, ""
	case exists && r.Header.Get("If-None-Match") == "*":
		return 412, s3Document("PreconditionFailed")
	case r.Method == http.MethodPut:
		m.objects[key] = body
		return 200, ""
	case r.Method == http.MethodPost:
		m.objects[key] = m.uploads[upload]
		delete(m.uploads, upload)
		return 200, "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>"
	case upload != "":
		delete(m.uploads, upload)
		return 204, ""
	case !exists:
		return 404, s3Document("NoSuchKey")
	case r.Method == http.MethodDelete:
		delete(m.objects, key)
		return 204, ""
	}
	return 200, string(object)
}

func (m *s3Mock) list(prefix string) string {
	var entries []string
	for _, key := range slices.Sorted(maps.Keys(m.objects)) {
		rest, found := strings.CutPrefix(key, prefix)
		switch name, _, isFolder := strings.Cut(rest, "/"); {
		case !found:
		case isFolder:
			entries = append(entries, "<CommonPrefixes><Prefix>"+prefix+name+"/</Prefix></CommonPrefixes>")
		default:
			entries = append(entries, fmt.Sprintf("<Contents><Key>%s</Key><Size>%d</Size><StorageClass>%s</StorageClass><LastModified>2027-01-12T14:05:00Z</LastModified></Contents>",
				key, len(m.objects[key]), name))
		}
	}
	return "<ListBucketResult>" + strings.Join(slices.Compact(entries), "") + "</ListBucketResult>"
}
