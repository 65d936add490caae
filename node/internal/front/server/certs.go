package server

import (
	"context"
	"net/http"

	"tidal/node/api"
)

// Certs stores revocations, the state of a CA rotation and this node's delivered files. Its errors are *api.Error.
type Certs interface {
	Revoked() []api.Revocation
	// Revoke returns once the members enforce the revocation, or have not answered in time.
	Revoke(ctx context.Context, r api.Revocation) error
	Rotation() api.Rotation
	// Rotate returns once the rotation's new phase is committed.
	Rotate(ctx context.Context, r api.Rotation) error
	// Deliver stores new public files for this node, and returns the certificates in use afterwards.
	Deliver(ctx context.Context, d api.Delivery) (*api.Certificates, error)
}

// maxDelivery is the limit of the body of a delivery.
const maxDelivery = 256 << 10

// deliver answers PUT /v1/node/certs.
func (x *exchange) deliver() error {
	d, err := readJSON[api.Delivery](x, maxDelivery, "the delivery")
	if err != nil {
		return err
	}
	if err = d.Check(); err != nil {
		return err
	}
	now, err := x.s.o.Certs.Deliver(x.r.Context(), d)
	if err != nil {
		return err
	}
	return x.json(http.StatusOK, now)
}

// maxRevocation is the limit of the body of a revocation.
const maxRevocation = 4 << 10

// getRotation answers GET /v1/certs/rotation.
func (x *exchange) getRotation() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.json(http.StatusOK, x.s.o.Certs.Rotation())
}

// putRotation answers PUT /v1/certs/rotation.
func (x *exchange) putRotation() error {
	r, err := readJSON[api.Rotation](x, maxRevocation, "the rotation")
	if err != nil {
		return err
	}
	if r.By == "" {
		r.By = x.principal.Name
	}
	if err = r.Check(); err != nil {
		return err
	}
	ctx, cancel := x.adminContext()
	defer cancel()
	if err = x.s.o.Certs.Rotate(ctx, r); err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(http.StatusOK, r)
}

// listRevoked answers GET /v1/certs/revoked.
func (x *exchange) listRevoked() error {
	if _, err := x.query(); err != nil {
		return err
	}
	return x.json(http.StatusOK, api.RevocationList{Revoked: x.s.o.Certs.Revoked()})
}

// revoke answers POST /v1/certs/revoked.
func (x *exchange) revoke() error {
	r, err := readJSON[api.Revocation](x, maxRevocation, "the revocation")
	if err != nil {
		return err
	}
	if r.By == "" {
		r.By = x.principal.Name
	}
	if err = r.Check(); err != nil {
		return err
	}
	return x.confirmChange(func(ctx context.Context) error { return x.s.o.Certs.Revoke(ctx, r) })
}
