package bucket

import (
	"bytes"
	"context"
	"crypto/md5" //nolint:gosec // S3's checksum
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"

	"tidal/node/kit/fault"
)

const (
	// uploadPart is the buffer for an object of unknown size. S3 takes 10,000 parts.
	uploadPart = 32 << 20
	// abortTimeout is the time that a failed or interrupted upload has to remove its parts.
	abortTimeout = 5 * time.Second
)

// Put implements Store. It looks before it writes, because many servers have no conditional write.
func (s *s3) Put(ctx context.Context, name string, content io.Reader, size int64) error {
	err := s.checkUnused(ctx, name)
	unchecked := errors.Is(err, ErrRefused) // credentials may be allowed to write and not to read
	if err != nil && !unchecked {
		return err
	}
	if whole, ok := content.(*bytes.Reader); ok && whole.Size() == size {
		err = s.putWhole(ctx, name, whole)
	} else {
		err = s.putStream(ctx, name, content)
	}
	if err == nil && unchecked && s.warn != nil {
		s.warn("the credentials cannot tell whether " + s.url(name) + " existed: a server without conditional writes replaces such an object")
	}
	return s.describe(name, err)
}

func (s *s3) checkUnused(ctx context.Context, name string) error {
	_, failure := s.client.StatObject(ctx, s.bucket, s.key(name), minio.StatObjectOptions{})
	switch answer := minio.ToErrorResponse(failure); {
	case answer.StatusCode == http.StatusNotFound: // if a gateway says so, the write fails
		return nil
	case failure != nil && answer.Code == "":
		return s.describe(name, failure)
	}
	// Only an answer with a body tells an object from a gateway's page, and has the cause of a failure.
	switch body, err := s.Get(ctx, name); {
	case err == nil:
		_ = body.Close() // it was not read
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case failure != nil, !errors.Is(err, ErrRefused):
		return err
	}
	return s.describe(name, fs.ErrExist)
}

// checksum returns a Content-MD5. Every server checks it, and a bucket with object lock demands it.
func checksum(content io.Reader) (string, error) {
	sum := md5.New() //nolint:gosec // S3's checksum
	_, err := io.Copy(sum, content)
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), err
}

func (s *s3) putWhole(ctx context.Context, name string, content *bytes.Reader) error {
	size := content.Size()
	sum, _ := checksum(content) // it reads memory
	return s.commit(ctx, name, sum, func(o minio.PutObjectOptions) error {
		_, err := s.client.PutObject(ctx, s.bucket, s.key(name), io.NewSectionReader(content, 0, size), size, sum, "", o)
		return explainSize(err, size)
	})
}

// putStream uploads the parts itself. minio-go would drop the condition, abort with the context that has ended, and
// refuse Google's endpoint.
func (s *s3) putStream(ctx context.Context, name string, content io.Reader) error {
	part := bytes.NewBuffer(make([]byte, 0, uploadPart+bytes.MinRead))
	if _, err := part.ReadFrom(io.LimitReader(content, uploadPart)); err != nil {
		return err
	}
	if part.Len() < uploadPart {
		return s.putWhole(ctx, name, bytes.NewReader(part.Bytes()))
	}
	upload, err := s.client.NewMultipartUpload(ctx, s.bucket, s.key(name), minio.PutObjectOptions{})
	if err != nil {
		return err
	}
	if err = s.putParts(ctx, name, upload, part, content); err != nil {
		aborting, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = s.client.AbortMultipartUpload(aborting, s.bucket, s.key(name), upload) // the first failure matters more
	}
	return err
}

// putParts sends the part in the buffer, then the rest, and completes the upload.
func (s *s3) putParts(ctx context.Context, name, upload string, part *bytes.Buffer, rest io.Reader) error {
	var parts []minio.CompletePart
	whole := md5.New() //nolint:gosec // S3's checksum
	for part.Len() > 0 {
		number := len(parts) + 1
		size := int64(part.Len())
		whole.Write(part.Bytes())
		sum, _ := checksum(bytes.NewReader(part.Bytes())) // it reads memory
		sent, err := s.client.PutObjectPart(ctx, s.bucket, s.key(name), upload, number, bytes.NewReader(part.Bytes()), size, minio.PutObjectPartOptions{Md5Base64: sum})
		if err != nil {
			return explainSize(err, size)
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: sent.ETag})
		part.Reset()
		if _, err = part.ReadFrom(io.LimitReader(rest, uploadPart)); err != nil {
			return err
		}
	}
	return s.commit(ctx, name, base64.StdEncoding.EncodeToString(whole.Sum(nil)), func(o minio.PutObjectOptions) error {
		_, err := s.client.CompleteMultipartUpload(ctx, s.bucket, s.key(name), upload, parts, o)
		return err
	})
}

// commit sends the request that makes an object appear, on the condition that there is none if the server takes that.
func (s *s3) commit(ctx context.Context, name, sum string, send func(minio.PutObjectOptions) error) error {
	var o minio.PutObjectOptions
	conditional := !s.unconditional.Load()
	if conditional {
		o.SetMatchETagExcept("*")
	}
	err := send(o)
	if conditional && rejectsCondition(minio.ToErrorResponse(err)) {
		err = send(minio.PutObjectOptions{})
		s.unconditional.Store(err == nil)
	}
	answer := minio.ToErrorResponse(err)
	taken := answer.Code == minio.PreconditionFailed || answer.StatusCode == http.StatusPreconditionFailed
	switch {
	case (taken || answer.Code == minio.NoSuchUpload) && s.holds(ctx, name, sum): // the answer to an earlier attempt was lost
		return nil
	case taken:
		return fs.ErrExist
	}
	return err
}

func rejectsCondition(answer minio.ErrorResponse) bool {
	return answer.StatusCode == http.StatusNotImplemented || slices.Contains([]string{minio.NotImplemented, minio.InvalidArgument, "InvalidRequest"}, answer.Code)
}

// holds reports whether an object can be read, and has a checksum.
func (s *s3) holds(ctx context.Context, name, sum string) bool {
	body, err := s.Get(ctx, name)
	if err != nil {
		return false
	}
	defer func() { _ = body.Close() }() // it was only read
	stored, err := checksum(body)
	return err == nil && stored == sum
}

// explainSize replaces the error of a request whose body was too large, and returns any other.
func explainSize(err error, size int64) error {
	answer := minio.ToErrorResponse(err)
	if answer.StatusCode != http.StatusRequestEntityTooLarge && answer.Code != minio.EntityTooLarge {
		return err
	}
	return fault.Mark(fmt.Errorf("%w (status %d, for %.1f MiB): let the server and its gateway take bodies of 64 MiB", ErrTooLarge, answer.StatusCode, float64(size)/(1<<20)), ErrRefused)
}
