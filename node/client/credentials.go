package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/node/kit/dialer"
	"tidal/node/kit/sleep"
	"tidal/pki/certrules"
)

// Credentials describe the automatically renewed certificate in a folder. Its files are tls.crt,
// tls.key and bundle.crt.
type Credentials struct {
	Identity  string    `json:"identity"`
	Endpoints []string  `json:"endpoints"`
	NotAfter  time.Time `json:"not_after,omitzero"`
	RenewAt   time.Time `json:"renew_at,omitzero"`
	// Interval says how often to call Renew in order to keep up with a rotation of the certificate
	// authority.
	Interval time.Duration `json:"-"`
	// Replaced is the fingerprint of the key that an enrolment has replaced. The cluster revokes that key.
	Replaced string `json:"replaced,omitempty"`
	// Unanswered means that Renew has reached no node, so the folder may have missed a rotation.
	Unanswered bool `json:"unanswered,omitempty"`
}

// Folder names the directory of an automatic certificate, and says how to reach the cluster that
// issues it.
type Folder struct {
	Dir string
	// Endpoints are further URLs that Renew tries, in case all addresses of the cluster have
	// changed. Renew then stores the cluster's new addresses in the folder.
	Endpoints []string
	// Dial connects to a node. If it is nil, TCP is used.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

func (f Folder) options() renew.Options {
	if f.Dial == nil {
		return folderOptions(f.Dir, new(dialer.Dialer).DialContext)
	}
	return folderOptions(f.Dir, f.Dial)
}

// ReadToken returns the identity and the addresses in a token. Its errors never quote the token.
func ReadToken(token string) (api.TokenOrder, error) {
	t, err := renew.ParseToken(token)
	return api.TokenOrder{Identity: t.Identity, Advertise: t.Advertise, Endpoints: t.Endpoints}, err
}

// Enrol creates a key in the folder dir, redeems token to get a certificate for that key, and
// stores the certificate in dir. The token pins a root certificate, and its secret is sent only to
// a node whose certificate chains to that root. Repeating the call with the same token and folder
// does no harm.
func Enrol(ctx context.Context, token, dir string) (Credentials, error) {
	return Folder{Dir: dir}.Enrol(ctx, token)
}

// Enrol is like the package-level Enrol, but uses the folder's settings.
func (f Folder) Enrol(ctx context.Context, token string) (Credentials, error) {
	t, err := renew.ParseToken(token)
	if err != nil {
		return Credentials{}, err
	}
	former, _ := renew.Open(f.options()) // nil unless the folder has a key
	h, err := renew.Enrol(ctx, f.options(), t)
	if err != nil {
		return Credentials{}, renewalError(err)
	}
	c := describe(h)
	if former != nil && !bytes.Equal(former.PublicKey(), h.PublicKey()) {
		c.Replaced = certrules.Fingerprint(former.PublicKey())
	}
	return c, nil
}

// Renew updates the folder dir, which Enrol must have filled. It takes over any change in the roots
// that the cluster trusts, and replaces the certificate if it is due for renewal or has expired. If
// the folder can be read, the returned Credentials are valid even after an error. A Client with
// Options.Credentials does all this by itself.
func Renew(ctx context.Context, dir string) (Credentials, error) { return Folder{Dir: dir}.Renew(ctx) }

// Renew is like the package-level Renew, but uses the folder's settings.
func (f Folder) Renew(ctx context.Context) (Credentials, error) {
	h, err := renew.Open(f.options())
	if err != nil {
		return Credentials{}, err
	}
	err = h.Renew(ctx, renew.Sources{Endpoints: f.Endpoints})
	c := describe(h)
	c.Unanswered = h.Unanswered()
	return c, renewalError(err)
}

func folderOptions(dir string, dial dialFunc) renew.Options {
	return renew.Options{Dir: dir, Dial: dial, Now: time.Now}
}

func describe(h *renew.Holder) Credentials {
	c := Credentials{Identity: h.Identity(), Endpoints: h.Endpoints(), Interval: h.Interval()}
	if chain := h.Chain(); chain != nil {
		c.NotAfter = chain[0].NotAfter.UTC()
		c.RenewAt = renew.DueAt(chain[0]).UTC().Truncate(time.Second)
	}
	return c
}

// renewalError wraps an error of package renew in ErrTLS or ErrUnreachable, where one of them applies.
func renewalError(err error) error {
	switch {
	case errors.Is(err, renew.ErrUntrusted):
		return fmt.Errorf("%w: %w", ErrTLS, err)
	case errors.Is(err, renew.ErrNoAnswer):
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return err
}

// renewer keeps the certificate of Options.Credentials valid.
type renewer struct {
	holder *renew.Holder
	nodes  func() []string // the addresses that the client knows
	woken  chan struct{}   // capacity 1
	failed func(error)     // may be nil
	dial   dialFunc

	stop context.CancelFunc
	done chan struct{}
}

// newRenewer opens the folder, and completes the options from it.
func newRenewer(o *Options, dial dialFunc) (*renewer, error) {
	if o.TLS != nil || o.Renewed != nil {
		return nil, errors.New("the option Credentials excludes TLS and Renewed")
	}
	h, err := renew.Open(folderOptions(o.Credentials, dial))
	missing, isPathError := errors.AsType[*fs.PathError](err)
	lacksFile := isPathError && errors.Is(err, fs.ErrNotExist)
	if lacksFile && filepath.Base(missing.Path) == certrules.RenewalFile {
		return nil, fmt.Errorf("the credentials: `tidal certs enrol` has not filled %s; for a certificate in files, set Endpoints and TLS instead: %w", o.Credentials, err)
	}
	if err != nil {
		return nil, fmt.Errorf("the credentials: %w", err)
	}
	o.TLS = h.TLS()
	o.Renewed = h.Generation
	if len(o.Endpoints) == 0 {
		o.Endpoints = h.Endpoints()
	}
	return &renewer{
		holder: h,
		failed: o.RenewalFailed,
		dial:   dial,
		woken:  make(chan struct{}, 1),
		done:   make(chan struct{}),
	}, nil
}

// start checks for a new certificate at intervals, until close.
//
//nolint:contextcheck,nolintlint // New takes no context
func (r *renewer) start(nodes func() []string) {
	var ctx context.Context
	ctx, r.stop = context.WithCancel(context.Background()) //nolint:forbidigo // it lives as long as the client
	r.nodes = nodes
	go func() {
		defer close(r.done)
		for sleep.OrWake(ctx, r.holder.Interval(), r.woken) {
			if err := r.holder.Renew(ctx, renew.Sources{Endpoints: r.nodes()}); ctx.Err() == nil {
				r.report(err)
			}
		}
	}()
}

// wake asks for a check at once.
func (r *renewer) wake() {
	select {
	case r.woken <- struct{}{}:
	default:
	}
}

func (r *renewer) close() {
	r.stop()
	<-r.done
}

func (r *renewer) report(err error) {
	if err != nil && r.failed != nil {
		r.failed(renewalError(err))
	}
}

// connect dials a node for the client. Before the first connection, and after a pause or a failed
// handshake, it first checks whether the certificate must be renewed.
func (r *renewer) connect(ctx context.Context, network, address string) (net.Conn, error) {
	if err := r.holder.Refresh(ctx, renew.Sources{Endpoints: r.nodes()}); err != nil && ctx.Err() == nil {
		if !r.holder.Valid() {
			return nil, fmt.Errorf("the certificate has expired, and cannot be renewed: %w", err)
		}
		r.report(err)
	}
	return r.dial(ctx, network, address)
}
