package certwatch

import (
	"context"
	"errors"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// Deliver implements server.Certs.
func (w *Watcher) Deliver(ctx context.Context, d api.Delivery) (*api.Certificates, error) {
	if w.keys == nil {
		return nil, errNoCertificates()
	}
	if err := w.MayDeliver(); err != nil {
		return nil, err
	}
	err := w.keys.Deliver([]byte(d.Bundle), []byte(d.Chain), time.Now())
	w.Reload(ctx) // also after an error: the bundle may have been stored
	if err == nil {
		return w.Report(), nil
	}
	refusal := &api.Error{Code: api.CodeConflict, Message: err.Error()}
	if known, ok := errors.AsType[*pki.Error](err); ok {
		refusal.Hint = known.Hint
		if known.Code == fault.Usage {
			refusal.Code = api.CodeBadRequest
		}
	}
	return nil, refusal
}
