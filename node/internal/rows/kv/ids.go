package kv

import (
	"context"
	"crypto/sha256"
	"encoding/binary"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
)

// assignID gives a write a new request id, or derives one from its idempotency key. A derived id includes the table
// id, so keys do not carry over to a recreated table.
func (s *Service) assignID(ctx context.Context, req *api.Request, key string) error {
	switch {
	case len(key) > api.MaxIdem:
		return apierr.BadRequest("the idempotency key is too long: it has %d bytes, and the limit is %d bytes", len(key), api.MaxIdem)
	case key != "" && !req.Op.Writes():
		return apierr.BadRequest("the operation %s takes no idempotency key", req.Op)
	case !req.Op.Writes():
		return nil
	case key == "":
		req.ID = s.o.NewID()
		return nil
	}
	table, err := s.pin(ctx, req)
	if err == nil {
		req.Keyed = true
		req.ID = keyedID(table, req.Principal.Name, key)
	}
	return err
}

// pin ties a request to the id that its table has now, and returns that id.
func (s *Service) pin(ctx context.Context, req *api.Request) (api.TableID, error) {
	if !req.Deadline.IsZero() { // looking up an unknown table involves other nodes
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, req.Deadline)
		defer cancel()
	}
	table, err := s.o.TableID(ctx, req.Table)
	switch {
	case err != nil:
	case req.Born == (api.Position{}):
		req.Born.Table = table
	case req.Born.Table != table:
		err = &api.Error{
			Code:    api.CodeTableNotFound,
			Message: "the table " + req.Table + " that header " + api.HeaderPosition + " refers to was dropped",
		}
	}
	return table, err
}

// atCurrentTable runs a request that calls pin, and once more if a cached id may have been that of a dropped table.
func (s *Service) atCurrentTable(req *api.Request, run func() error) error {
	if s.o.ForgetTable == nil {
		return run()
	}
	original := *req
	err := run()
	if code := api.CodeOf(err); code != api.CodeTableNotFound && code != api.CodeCompacted {
		return err
	}
	s.o.ForgetTable(req.Table)
	*req = original
	return run()
}

// keyedID is the request id of an idempotency key.
func keyedID(table api.TableID, name, key string) api.RequestID {
	b := make([]byte, 0, 16+len(name)+len(key))
	b = binary.BigEndian.AppendUint64(b, uint64(table))
	b = binary.AppendUvarint(b, uint64(len(name)))
	b = append(b, name...)
	b = append(b, key...)
	sum := sha256.Sum256(b)
	return api.RequestID(sum[:16])
}
