package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"strings"

	"tidal/node/kit/fault"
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

func fullError(cause error) error {
	return fault.Mark(fmt.Errorf("%w: %w", ErrFull, cause), ErrRefused)
}

// CheckLocal returns an ErrURL for a path that was probably meant as another place. One that begins with ./ always passes.
func CheckLocal(location string) error {
	first, _, _ := strings.Cut(filepath.ToSlash(location), "/")
	switch {
	case filepath.VolumeName(location) != "": // a drive or a share, on Windows
	case regexp.MustCompile(`^(~|\$[\w{(]|%\w+%)`).MatchString(first):
		return urlError("%s begins with a ~ or a variable that no shell has expanded: give the full path, or ./%[1]s for that very name", location)
	case namesHost(first), namesShare(location):
		return urlError("%s looks remote, but would be a local path: give s3://BUCKET/PREFIX, the path of a mount, or ./%[1]s for that very name", location)
	}
	return nil
}

// namesHost reports whether the first element of a path has a colon that is no part of a time of day.
func namesHost(element string) bool {
	host, _, found := strings.Cut(element, ":")
	if !found {
		return false
	}
	userAtHost := regexp.MustCompile(`@([a-zA-Z]|\d+(\.\d+){3}$)`)
	if userAtHost.MatchString(host) || net.ParseIP(host) != nil {
		return true
	}
	timeOfDay := regexp.MustCompile(`(^|[^a-zA-Z])\d(:[0-5]\d)+(\D|$)`)
	return strings.Contains(timeOfDay.ReplaceAllString(element, ""), ":")
}

// namesShare reports whether a path is written as \\server\share, or as //server/share without such a local folder.
func namesShare(location string) bool {
	if rest, found := strings.CutPrefix(location, "//"); found {
		server, _, hasShare := strings.Cut(rest, "/")
		return hasShare && !exists("/"+server)
	}
	return strings.HasPrefix(location, `\\`)
}
