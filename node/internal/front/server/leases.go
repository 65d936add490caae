package server

import (
	"context"
	"net/http"
	"time"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
)

// headerTTL is api.HeaderTTL as a key of http.Header.
const headerTTL = "Tidal-Ttl"

// expiry parses the headers that make a put's row expire. Both results are zero without them.
func (x *exchange) expiry() (lease api.LeaseID, ttl time.Duration, err error) {
	leases := x.r.Header[api.HeaderLease]
	ttls := x.r.Header[headerTTL]
	switch {
	case len(leases)+len(ttls) > 1:
		err = apierr.BadRequest("a put takes either one header %s or one header %s", api.HeaderTTL, api.HeaderLease)
	case len(leases) > 0:
		lease, err = api.ParseLeaseID(leases[0])
		err = about("header "+api.HeaderLease, err)
	case len(ttls) > 0:
		ttl, err = api.ParseTTL(ttls[0])
		err = about("header "+api.HeaderTTL, err)
	}
	return lease, ttl, err
}

// refuseExpiry keeps a client from believing that the rows of a batch or a transaction will expire.
func (x *exchange) refuseExpiry() error {
	if len(x.r.Header[api.HeaderLease])+len(x.r.Header[headerTTL]) == 0 {
		return nil
	}
	return &api.Error{
		Code: api.CodeBadRequest, Message: "headers " + api.HeaderTTL + " and " + api.HeaderLease + " are for the PUT of a single row",
		Hint: "a put in a transaction has the fields ttl and lease",
	}
}

// about names the part of the request that an *api.Error is about. It returns nil for nil.
func about(part string, err error) error {
	if err == nil {
		return nil
	}
	e := *api.AsError(err)
	e.Message = part + ": " + e.Message
	return &e
}

// grantLease answers POST /v1/tables/{table}/leases.
func (x *exchange) grantLease() error {
	c, err := x.caller()
	if err != nil {
		return err
	}
	settings, err := readJSON[api.LeaseSettings](x, kv.SmallBody, "the lease's settings")
	if err != nil {
		return err
	}
	ttl, err := api.ParseTTL(settings.TTL)
	if err != nil {
		return about("field ttl", err)
	}
	req := &api.Request{Table: c.Table, Principal: c.Principal, Deadline: x.deadline()}
	key, err := x.idempotencyKey(req)
	if err != nil {
		return err
	}
	lease, resp, err := x.s.o.Rows.GrantLeaseOnce(x.r.Context(), req, ttl, key)
	if err != nil {
		return err
	}
	x.setWriteSource(req, resp)
	x.w.Header().Set("Location", "/v1/tables/"+c.Table+"/leases/"+lease.ID.String())
	return x.json(http.StatusCreated, lease)
}

// listLeases answers GET /v1/tables/{table}/leases.
func (x *exchange) listLeases() error {
	c, err := x.caller()
	if err != nil {
		return err
	}
	q, err := x.query("limit")
	if err != nil {
		return err
	}
	limit, err := number(q.Get("limit"), "limit", api.DefaultRows, api.MaxRows)
	if err != nil {
		return err
	}
	ctx, cancel := x.rowContext()
	defer cancel()
	a, err := x.s.o.Rows.Leases(x.reserving(ctx, c.Table), c)
	if err != nil {
		return err
	}
	list := api.LeaseList{Leases: make([]api.TableLease, min(limit, len(a.Leases))), Count: len(a.Leases)}
	for i := range list.Leases {
		list.Leases[i] = leaseOf(&a.Leases[i])
	}
	return x.json(http.StatusOK, list)
}

// leaseRequest answers a request for one lease, which op reads, renews or revokes.
func (x *exchange) leaseRequest(op api.Op) error {
	c, id, err := x.leasePath()
	if err != nil {
		return err
	}
	ctx, cancel := x.rowContext()
	defer cancel()
	var a *history.Answer
	switch op {
	case api.OpRevoke:
		// As with a row, a missing one is no error, which makes the request safe to repeat.
		if _, err = x.s.o.Rows.RevokeLease(ctx, c, id); err != nil && api.CodeOf(err) != api.CodeLeaseNotFound {
			return err
		}
		x.writeHeader(http.StatusNoContent)
		return nil
	case api.OpRenew:
		a, err = x.s.o.Rows.RenewLease(ctx, c, id)
	default:
		a, err = x.s.o.Rows.Lease(x.reserving(ctx, c.Table), c, id, true)
	}
	if err != nil {
		return err
	}
	if len(a.Leases) == 0 {
		return &api.Error{
			Code:    api.CodeLeaseNotFound,
			Message: "table " + c.Table + " has no lease " + api.LeaseID(id).String() + ": it has expired, was revoked, or was never granted",
		}
	}
	lease := leaseOf(&a.Leases[0])
	x.largeJSON(func(out *answer.Writer) { writeLease(out, &lease) })
	return nil
}

func (x *exchange) leasePath() (kv.Caller, history.LeaseID, error) {
	table, text, err := x.names()
	if err == nil {
		_, err = x.query()
	}
	if err != nil {
		return kv.Caller{}, 0, err
	}
	id, err := api.ParseLeaseID(text)
	return kv.Caller{Principal: x.principal, Table: table}, history.LeaseID(id), err
}

func leaseOf(l *history.Lease) api.TableLease {
	out := api.TableLease{ID: api.LeaseID(l.ID), TTL: l.TTL, Remaining: l.Remaining}
	for _, key := range l.Keys {
		if utf8.ValidString(key) {
			out.Keys = append(out.Keys, key)
		} else {
			out.BinaryKeys = append(out.BinaryKeys, []byte(key))
		}
	}
	return out
}

// listLocks answers GET /v1/tables/{table}/locks.
func (x *exchange) listLocks() error {
	c, err := x.caller()
	if err == nil {
		_, err = x.query()
	}
	if err != nil {
		return err
	}
	ctx, cancel := x.rowContext()
	defer cancel()
	list, err := x.s.o.Rows.Locks(x.reserving(ctx, c.Table), c)
	if err != nil {
		return err
	}
	x.largeJSON(func(out *answer.Writer) { writeLockList(out, &list) })
	return nil
}

// rowContext returns the context of a request whose only time limits are the client's and the router's.
func (x *exchange) rowContext() (context.Context, context.CancelFunc) {
	if x.timeout == 0 {
		return x.r.Context(), func() {}
	}
	return context.WithDeadline(x.r.Context(), x.deadline())
}
