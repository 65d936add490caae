package renew

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
	"tidal/pki/certrules"
)

const (
	enrolRetry    = 500 * time.Millisecond
	redeemTimeout = 15 * time.Second // a write of the metadata, which may wait for an election
	// enrolPatience is the time for which an enrolment waits out a cluster that answers and is not ready.
	enrolPatience = 30 * time.Second
)

// occupied returns the error for a folder that holds other credentials.
func occupied(format string, args ...any) error {
	return &api.Error{Code: api.CodeConflict, Message: fmt.Sprintf(format, args...), Hint: "use another folder, or empty this one; the token is still valid"}
}

// Enrol redeems a token for a new key, and fills the folder. A key of the same identity in the folder is revoked, and is
// replaced once the new one has its certificate. Repeating the call with the same token completes or renews the enrolment.
func Enrol(ctx context.Context, o Options, t Token) (*Holder, error) {
	next := filepath.Join(o.Dir, nextKeyFile)
	id := TokenID(t.Secret[:])
	former, err := load(o.Dir)
	switch {
	case err == nil && former.Identity != t.Identity:
		return nil, occupied("%s holds %s, and the token is for %s", o.Dir, former.Identity, t.Identity)
	case err == nil && former.Token == id:
		h := newHolder(o, former)
		return h, errors.Join(remove(next), h.Renew(ctx, Sources{}))
	case !Enrolled(o.Dir) && !exists(next) && (exists(filepath.Join(o.Dir, certrules.KeyFile)) || exists(filepath.Join(o.Dir, certrules.BundleFile))):
		return nil, occupied("%s has a %s or %s that no token has made", o.Dir, certrules.KeyFile, certrules.BundleFile)
	}
	key, err := KeyOrNew(next) // on disk before the token is spent on it
	if err != nil {
		return nil, err
	}
	held := &holding{state: state{Identity: t.Identity, Token: id, Endpoints: t.Endpoints}}
	if err = held.setKey(key); err != nil {
		return nil, err
	}
	if err = patiently(ctx, func() error { return o.redeem(ctx, &t, held, former) }); api.CodeOf(err) == api.CodeForbidden {
		return nil, errors.Join(err, remove(next))
	}
	if err == nil {
		err = patiently(ctx, func() error { return o.renew(ctx, held, Sources{}) })
	}
	if err == nil {
		err = writeKey(filepath.Join(o.Dir, certrules.KeyFile), key)
	}
	if err == nil {
		err = held.save(o.Dir)
	}
	if err != nil {
		return nil, err
	}
	// The cluster has retired the issuer that belonged to the former key.
	return newHolder(o, held), errors.Join(DeleteIssuerKey(o.Dir), remove(next))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// patiently repeats f while nodes answer that they are not ready.
func patiently(ctx context.Context, f func() error) error {
	for end := time.Now().Add(enrolPatience); ; {
		err := f()
		// A node may not have applied the enrolment yet.
		waits := api.CodeOf(err) == api.CodeNotFound || (api.CodeOf(err) != "" && !final(err))
		if !waits || time.Now().After(end) {
			return err
		}
		if !sleep.For(ctx, enrolRetry) {
			return errors.Join(err, ctx.Err())
		}
	}
}

// redeem binds the token to held's key at the first endpoint that decides, and gives held that node's trust record.
// former may be nil.
func (o *Options) redeem(ctx context.Context, t *Token, held, former *holding) error {
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, held.key)
	if err != nil {
		return err
	}
	r := api.Redemption{Secret: t.Secret[:], Request: csr}
	if former != nil && t.Advertise == "" { // the cluster knows the former key of a node
		if r.Replaces, err = StatesSuccessor.sign(former.key, certrules.Fingerprint(held.public)); err != nil {
			return err
		}
	}
	var errs []error
	for _, endpoint := range t.Endpoints {
		if held.record, err = o.pinnedRecord(ctx, endpoint, t); err == nil {
			if err = o.sendSecret(ctx, endpoint, held.record, r); err == nil || final(err) {
				return err
			}
		}
		errs = append(errs, err)
	}
	return mostTelling(errs)
}

// pinnedRecord returns an endpoint's trust record, if the token's root or a successor has signed it.
func (o *Options) pinnedRecord(ctx context.Context, endpoint string, t *Token) (*Record, error) {
	ctx, cancel := progress.WithTimeout(ctx, askTimeout)
	defer cancel()
	body, _, err := o.call(ctx, endpoint, request{method: http.MethodGet, path: "/v1/certs/trust"})
	if err != nil {
		return nil, err
	}
	var s api.SignedTrust
	if err = json.Unmarshal(body, &s); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", endpoint, ErrNoAnswer, err)
	}
	r, err := Verify(s, ClusterOf(t.Identity), func(root *x509.Certificate) bool { return sha256.Sum256(root.Raw) == t.Root })
	if err != nil {
		return nil, fmt.Errorf("%s is not of the token's cluster, so the secret was not sent: %w", endpoint, err)
	}
	return r, nil
}

// sendSecret redeems the token, once the server has proved to be a node under the record.
func (o *Options) sendSecret(ctx context.Context, endpoint string, r *Record, redemption api.Redemption) error {
	ctx, cancel := progress.WithTimeout(ctx, redeemTimeout)
	defer cancel()
	verify := func(server []*x509.Certificate) error {
		if err := r.verifyNode(server, "", o.Now()); err != nil {
			return fmt.Errorf("%w, so the secret was not sent: %w", ErrUntrusted, err)
		}
		return nil
	}
	body, err := json.Marshal(redemption) //nolint:gosec // the request that redeems the secret
	if err != nil {
		return err
	}
	_, _, err = o.call(ctx, endpoint, request{method: http.MethodPost, path: "/v1/certs/enrol", body: body, verify: verify})
	return err
}
