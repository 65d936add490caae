package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"syscall"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// startRetry is the delay between attempts after a transient startup error.
const startRetry = 500 * time.Millisecond

// errWaits is wrapped by Check's errors about transient problems. Run would wait for such a problem
// to clear instead of failing.
var errWaits = fmt.Errorf("%w now, and would wait", ErrSetup)

// transientCause returns a text that identifies the cause of err, if that cause may clear without a
// change of configuration. It returns "" for nil and for a permanent error. Unlike the error's own
// message, the text never contains the current time, so it stays the same from one attempt to the
// next.
//
// A port may become free, an address or DNS name may appear, a volume may be mounted, certificates
// may be renewed or half written, and the clock may be corrected.
func transientCause(err error) string {
	if file, ok := errors.AsType[*pki.Error](err); ok && file.Code == fault.Config {
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
			return "the dates of a certificate"
		}
		return file.Message
	}
	_, name := errors.AsType[*net.DNSError](err)
	_, path := errors.AsType[*fs.PathError](err)
	switch {
	case errors.Is(err, ErrLocked):
		return ""
	case name, errors.Is(err, syscall.EADDRINUSE), errors.Is(err, syscall.EADDRNOTAVAIL):
		return err.Error()
	case path && !errors.Is(err, syscall.ENOTDIR):
		return err.Error()
	}
	return ""
}

// retryTransient calls f until it succeeds or fails permanently, and reports each cause once. It
// returns errDone when ctx ends.
func (n *node) retryTransient(ctx context.Context, f func() error) error {
	t := time.NewTicker(startRetry)
	defer t.Stop()
	for logged := ""; ; {
		err := f()
		switch why := transientCause(err); {
		case err == nil && logged != "":
			n.log.InfoContext(ctx, "the start continues")
			return nil
		case why == "":
			return err
		case why != logged:
			logged = why
			hint := ""
			if file, ok := errors.AsType[*pki.Error](err); ok {
				hint = file.Hint
			}
			n.log.WarnContext(ctx, "the start is delayed", "error", err, "hint", hint)
			n.status("start delayed: " + err.Error())
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return errDone
		}
	}
}
