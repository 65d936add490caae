package storage

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/term"

	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

// errAbandoned ends the upload of a backup that has failed.
var errAbandoned = errors.New("the backup has failed")

// Create writes a backup of a cluster to a location, and encrypts it if there are recipients. The result is valid if the
// error is nil or backup.ErrPartial.
func (s *Storage) Create(ctx context.Context, cl *client.Client, location string, recipients archive.Recipients, o backup.CreateOptions) (backup.Contents, error) {
	d := destination{location: location, client: cl, storage: s, recipients: recipients}
	switch {
	case NamesStream(d.location, 1):
		return untilInterrupted(ctx, func() (backup.Contents, error) { return d.write(ctx, s.Stdout, o) })
	case IsStream(d.location):
		return untilInterrupted(ctx, func() (backup.Contents, error) { return d.createInto(ctx, o) })
	case bucket.IsURL(d.location):
		return d.createObject(ctx, o)
	}
	if err := bucket.CheckLocal(d.location); err != nil {
		return backup.Contents{}, err
	}
	if len(d.recipients) == 0 {
		return backup.CreateFile(ctx, d.client, d.location, o)
	}
	if _, err := os.Stat(filepath.Dir(d.location)); err != nil { // a store would create it, also on a disk that is not mounted
		return backup.Contents{}, err
	}
	return d.createObject(ctx, o)
}

// destination is the place to which Create writes.
type destination struct {
	location   string
	client     *client.Client
	storage    *Storage
	recipients archive.Recipients
}

// write leaves the encryption of a failed backup incomplete.
func (d *destination) write(ctx context.Context, out io.Writer, o backup.CreateOptions) (backup.Contents, error) {
	encrypted, err := d.recipients.Encrypt(out)
	if err != nil {
		return backup.Contents{}, err
	}
	contents, err := backup.Create(ctx, d.client, encrypted, o)
	if !isKept(err) {
		return contents, err
	}
	return contents, cmp.Or(encrypted.Close(), err)
}

// isKept reports whether a backup with this result is valid.
func isKept(err error) bool { return err == nil || errors.Is(err, backup.ErrPartial) }

// createInto writes a backup into a pipe or a device.
func (d *destination) createInto(ctx context.Context, o backup.CreateOptions) (backup.Contents, error) {
	out, err := os.OpenFile(d.location, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return backup.Contents{}, err
	}
	if term.IsTerminal(int(out.Fd())) {
		return backup.Contents{}, errors.Join(fault.Usagef("%s is a terminal", d.location), out.Close())
	}
	contents, err := d.write(ctx, out, o)
	return contents, cmp.Or(out.Close(), err)
}

// createObject writes a backup into a store.
func (d *destination) createObject(ctx context.Context, o backup.CreateOptions) (backup.Contents, error) {
	d.storage.Buckets.Warn = o.Warn
	store, name, err := d.storage.openObject(d.location)
	if err != nil {
		return backup.Contents{}, err
	}
	in, out := io.Pipe()
	stored := make(chan error, 1)
	go func() {
		failed := store.Put(ctx, name, in, -1)
		_ = in.CloseWithError(failed) // it never fails
		stored <- failed
	}()
	contents, err := d.write(ctx, out, o)
	if !isKept(err) {
		_ = out.CloseWithError(errAbandoned) // not err, which may be io.EOF
		<-stored                             //nolint:errcheck // it only repeats errAbandoned
		return contents, err
	}
	return contents, cmp.Or(out.Close(), <-stored, err)
}
