package kv

import (
	"cmp"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// part is a set of the fields of a request.
type part uint8

const (
	key        part = 1 << iota // required where it is allowed
	value                       // a row's value
	arguments                   // Value holds an encoding of package history
	changes                     // of a batch
	span                        // of a scan
	ifAbsent                    // IfNoneMatch
	ifPresent                   // IfMatch or IfExists
	local                       // may be read from this node's replica
	conditions = ifAbsent | ifPresent
)

// operation describes one api.Op.
type operation struct {
	role api.Role
	// level is the lowest feature level. An older replica stops at a command that it does not know, so the entry node
	// and the owner both check it.
	level uint64
	takes part
}

// describe returns the description of an operation, or false if there is none.
func describe(op api.Op) (operation, bool) {
	table := [...]operation{
		api.OpGet:     {api.RoleReader, 1, key | local},
		api.OpHead:    {api.RoleReader, 1, key | local},
		api.OpScan:    {api.RoleReader, 1, span | local},
		api.OpPut:     {api.RoleWriter, 1, key | value | conditions},
		api.OpDelete:  {api.RoleWriter, 1, key | conditions},
		api.OpBatch:   {api.RoleWriter, 1, changes | ifAbsent},
		api.OpQuery:   {api.RoleReader, wire.Level3, arguments | local},
		api.OpLeases:  {api.RoleReader, wire.Level3, arguments},
		api.OpPoll:    {api.RoleReader, wire.Level3, arguments},
		api.OpTxn:     {api.RoleWriter, wire.Level3, arguments},
		api.OpCompact: {api.RoleWriter, wire.Level3, arguments},
		api.OpGrant:   {api.RoleWriter, wire.Level3, arguments},
		api.OpRevoke:  {api.RoleWriter, wire.Level3, arguments},
		api.OpRenew:   {api.RoleWriter, wire.Level3, arguments},
		api.OpLoad:    {api.RoleAdmin, wire.Level3, arguments},
	}
	if int(op) >= len(table) {
		return operation{}, false
	}
	return table[op], table[op].level > 0
}

// check authorizes and validates a request.
func (s *Service) check(req *api.Request) (operation, error) {
	op, known := describe(req.Op)
	if !known {
		return op, apierr.BadRequest("there is no operation %d", req.Op)
	}
	if err := s.Authorize(req.Principal, req.Table, op.role); err != nil {
		return op, err
	}
	if err := api.CheckTable(req.Table); err != nil {
		return op, err
	}
	if err := s.checkKeys(op, req); err != nil {
		return op, err
	}
	if err := op.checkParts(req); err != nil {
		return op, err
	}
	return op, s.checkLevel(op, req)
}

// checkLevel refuses a request that an older replica could not apply.
func (s *Service) checkLevel(op operation, req *api.Request) error {
	const hint = "upgrade every node, then run tidal cluster finalize (it cannot be undone)"
	switch level := s.o.Level(); {
	case level == 0: // this node has no metadata yet, which the router waits for; the owner knows its level
	case level < op.level:
		return &api.Error{
			Code: api.CodeNoHistory, Hint: hint,
			Message: fmt.Sprintf("the request needs a history table and so feature level %d, and the cluster has level %d", op.level, level),
		}
	case level < wire.Level3 && slices.ContainsFunc(req.Changes, func(c api.Change) bool { return c.IfVersion != api.Version{} }):
		return &api.Error{
			Code: api.CodeConflict, Hint: hint,
			Message: fmt.Sprintf("if_version needs feature level %d, and the cluster has level %d", wire.Level3, level),
		}
	}
	return nil
}

// checkKeys validates the key of a row, or the keys of a batch.
func (s *Service) checkKeys(op operation, req *api.Request) error {
	check := func(key string) error {
		err := api.CheckKey(key)
		if err == nil || !s.o.HasHistory(req.Table) {
			return err
		}
		return cmp.Or(api.CheckKeyBytes(key), history.CheckKeyLevel(key, s.o.Level()))
	}
	if op.takes&key != 0 {
		return check(req.Key)
	}
	for i := range req.Changes {
		if err := check(req.Changes[i].Key); err != nil {
			e := *api.AsError(err)
			e.Message = fmt.Sprintf("change %d: %s", i+1, e.Message)
			return &e
		}
	}
	return nil
}

// checkParts refuses a field that the operation does not take, so that none is ignored.
func (op operation) checkParts(req *api.Request) error {
	for _, p := range [...]struct {
		name    string
		given   bool
		allowed part
	}{
		{"key", req.Key != "", key},
		{"value", len(req.Value) > 0, value | arguments},
		{"changes", len(req.Changes) > 0, changes},
		{"range", req.Range != api.Range{}, span},
		{"condition", req.IfNoneMatch, ifAbsent},
		{"condition", req.IfExists || len(req.IfMatch) > 0, ifPresent},
		{"local consistency", req.Local, local},
	} {
		if p.given && op.takes&p.allowed == 0 {
			return apierr.BadRequest("the operation %s takes no %s", req.Op, p.name)
		}
	}
	switch {
	case req.IfNoneMatch && (len(req.IfMatch) > 0 || req.IfExists), req.IfExists && len(req.IfMatch) > 0:
		return apierr.BadRequest("the conditions of the write exclude each other")
	case op.takes&value != 0 && len(req.Value) > api.MaxValue:
		return &api.Error{Code: api.CodeTooLarge, Message: fmt.Sprintf("the row's value is too large: the limit is %d bytes", api.MaxValue)}
	}
	return nil
}
