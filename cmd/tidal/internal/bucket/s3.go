package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

const (
	// uploadPart is the buffer for an object of unknown size. S3 takes 10,000 parts.
	uploadPart = 32 << 20
	// attempts is the number of tries for one request. Callers that can wait try again themselves.
	attempts = 3
)

// s3 is a Store under a prefix of a bucket.
type s3 struct {
	client         *minio.Client
	bucket, prefix string
}

func urlError(format string, args ...any) error {
	return markedError{fmt.Errorf(format, args...), ErrURL}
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
	client, err := minio.New(endpoint.Host, &minio.Options{
		Creds: secrets, Secure: endpoint.Scheme == "https", Region: o.region(), Transport: transport, MaxRetries: attempts,
	})
	if err != nil {
		return nil, urlError("the S3 endpoint: %w", err)
	}
	return &s3{client: client, bucket: name, prefix: strings.TrimPrefix(path.Clean("/"+prefix), "/")}, nil
}

func (s *s3) key(name string) string { return path.Join(s.prefix, name) }

// describe names the object of an error, which may be nil, and marks its kind.
func (s *s3) describe(name string, err error) error {
	if err == nil {
		return nil
	}
	answer := minio.ToErrorResponse(err)
	err = fmt.Errorf("s3://%s: %w", path.Join(s.bucket, s.key(name)), err)
	switch status := answer.StatusCode; {
	case answer.Code == minio.NoSuchKey:
		return markedError{err, fs.ErrNotExist}
	case answer.Code == "InvalidObjectState":
		return markedError{fmt.Errorf("%w: %w", ErrCold, err), ErrRefused}
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests, answer.Code == "RequestTimeout":
	case status >= http.StatusMultipleChoices && status < http.StatusInternalServerError:
		return markedError{err, ErrRefused}
	}
	return err
}

// Put implements Store. It looks before it writes, because many servers have no conditional write.
func (s *s3) Put(ctx context.Context, name string, content io.Reader, size int64) error {
	_, err := s.client.StatObject(ctx, s.bucket, s.key(name), minio.StatObjectOptions{})
	switch err = s.describe(name, err); {
	case err == nil:
		return s.describe(name, fs.ErrExist)
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, ErrRefused): // credentials may be allowed to write and not to read
		return err
	}
	// Every server checks Content-MD5, and a bucket with object lock demands it.
	_, err = s.client.PutObject(ctx, s.bucket, s.key(name), content, size, minio.PutObjectOptions{SendContentMd5: true, PartSize: uploadPart})
	return s.describe(name, err)
}

// Get implements Store.
func (s *s3) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	body, _, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.bucket, s.key(name), minio.GetObjectOptions{})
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
			all = append(all, Entry{Name: name, Size: object.Size, Folder: isFolder, Cold: cold, Stored: object.LastModified})
		}
	}
	return all, ctx.Err() // the list ends in silence with its context
}

// Delete implements Store.
func (s *s3) Delete(ctx context.Context, name string) error {
	return s.describe(name, s.client.RemoveObject(ctx, s.bucket, s.key(name), minio.RemoveObjectOptions{}))
}
