package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
)

// Errors of a Store. It also wraps fs.ErrExist and fs.ErrNotExist.
var (
	// ErrRefused marks an answer that another attempt would get too, such as one about permissions.
	ErrRefused = errors.New("refused")
	// ErrCold marks an object in cold storage, which must be thawed before it is read. Such an error is also ErrRefused.
	ErrCold = errors.New("the object is in cold storage")
	// ErrTooLarge marks an upload above the limit of a server or a gateway. Such an error is also ErrRefused.
	ErrTooLarge = errors.New("the request is too large")
	// ErrFull marks a write that a quota or a full disk has stopped. Such an error is also ErrRefused.
	ErrFull = errors.New("the storage is full")
	// ErrURL marks a location or an endpoint that is malformed.
	ErrURL = errors.New("wrong URL")
	// ErrSettings marks credentials, roots or an endpoint that cannot be used, which may pass.
	ErrSettings = errors.New("wrong settings")
)

// Store holds objects. Their names have slashes between folders, which exist only while they have objects.
type Store interface {
	// Put creates an object, which appears once it is complete and durable. size is -1 if it is unknown.
	// It fails with fs.ErrExist if the name is taken.
	Put(ctx context.Context, name string, content io.Reader, size int64) error
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns the objects and folders directly in a folder, or at the top for "". A missing folder is empty.
	List(ctx context.Context, folder string) ([]Entry, error)
	// Delete takes a missing object for a deleted one.
	Delete(ctx context.Context, name string) error
}

// Entry is an object or a folder.
type Entry struct {
	Name   string // without its folder
	Size   int64
	Folder bool
	Cold   bool // its storage class needs a thaw before a read; a thawed object keeps that class
}

// Options hold the settings for buckets.
type Options struct {
	Env      func(string) (string, bool)
	Endpoint string // URL of the server; "": that of the environment, or else Amazon's
	Instance bool   // the credentials come from the metadata service of the machine or the container

	Dial func(ctx context.Context, network, address string) (net.Conn, error) // nil: the machine's network
	Warn func(message string)                                                 // hears of a Put that could not look for an earlier object; may be nil
}

// IsURL reports whether a location is no path.
func IsURL(location string) bool {
	return strings.Contains(location, "://") || strings.HasPrefix(strings.ToLower(location), "s3:") // a mistyped one must not become a directory
}

// Open returns the store at s3://BUCKET/PREFIX, or in a directory that passes CheckLocal. It sends no request.
func Open(location string, o Options) (Store, error) {
	if IsURL(location) {
		return openS3(location, o)
	}
	if err := CheckLocal(location); err != nil {
		return nil, err
	}
	return directory(location), nil
}

// markedError is an error that wraps one of this package's marks, without its text.
type markedError struct{ err, mark error }

func (e markedError) Error() string   { return e.err.Error() }
func (e markedError) Unwrap() []error { return []error{e.err, e.mark} }

func fullError(cause error) error {
	return markedError{fmt.Errorf("%w: %w", ErrFull, cause), ErrRefused}
}
