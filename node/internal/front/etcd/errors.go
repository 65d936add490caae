package etcd

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// errStopping ends the streams of a client that must reconnect. Clients resume a watch only after Unavailable.
var errStopping = rpctypes.ErrGRPCStopped

// errTooManyStreams keeps its text, because etcd's "too many requests" would not lead to a client that leaks streams.
var errTooManyStreams = &api.Error{
	Code: api.CodeTooMany, Message: "this node has too many open watch and keep-alive streams",
	Hint: "close the streams that are not used, and put many watches or leases on one stream",
}

// statusOf returns an error as a gRPC status. Clients recognise etcd's errors by their texts, so an error that etcd also
// has gets exactly that text. Other errors have tidal's message and hint.
func statusOf(err error, requireLeader bool) error {
	e, ours := errors.AsType[*api.Error](err)
	if !ours {
		if _, known := status.FromError(err); known {
			return err
		}
		if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return status.FromContextError(err).Err()
		}
		e = api.AsError(err)
	}
	if requireLeader && (e.Code == api.CodeNoOwner || e.Code == api.CodeOwnerUnreachable) {
		return rpctypes.ErrGRPCNoLeader
	}
	if theirs := etcdError(err, e.Code); theirs != nil {
		return theirs
	}
	return status.Error(grpcCode(e.Code), describe(e))
}

func describe(e *api.Error) string {
	if e.Hint == "" {
		return "tidal: " + e.Message
	}
	return "tidal: " + e.Message + ": " + e.Hint
}

// etcdError returns etcd's error for the same cause, or nil if it has none.
func etcdError(err error, code api.Code) error {
	for _, pair := range [...][2]error{
		{history.ErrEmptyKey, rpctypes.ErrGRPCEmptyKey},
		{history.ErrDuplicateKey, rpctypes.ErrGRPCDuplicateKey},
		{history.ErrTooManyOps, rpctypes.ErrGRPCTooManyOps},
		{history.ErrValueProvided, rpctypes.ErrGRPCValueProvided},
		{history.ErrLeaseProvided, rpctypes.ErrGRPCLeaseProvided},
		{history.ErrRequestSize, rpctypes.ErrGRPCRequestTooLarge},
		{history.ErrTTL, rpctypes.ErrGRPCLeaseTTLTooLarge},
		{errTooManyStreams, status.Error(codes.ResourceExhausted, describe(errTooManyStreams))},
	} {
		if errors.Is(err, pair[0]) {
			return pair[1]
		}
	}
	switch code {
	case api.CodeRowNotFound:
		return rpctypes.ErrGRPCKeyNotFound
	case api.CodeCompacted:
		return rpctypes.ErrGRPCCompacted
	case api.CodeFutureRevision:
		return rpctypes.ErrGRPCFutureRev
	case api.CodeLeaseNotFound:
		return rpctypes.ErrGRPCLeaseNotFound
	case api.CodeLeaseExists:
		return rpctypes.ErrGRPCLeaseExist
	case api.CodeDiskFull, api.CodeTableFull:
		return rpctypes.ErrGRPCNoSpace
	case api.CodeTooMany:
		return rpctypes.ErrGRPCRequestTooManyRequests
	case api.CodeForbidden:
		return rpctypes.ErrGRPCPermissionDenied
	case api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeOutcomeUnknown, api.CodeStaleOwner, api.CodeBehind:
		return rpctypes.ErrGRPCTimeout
	default:
		return nil
	}
}

// grpcCode returns the code of an error that etcd does not have.
func grpcCode(code api.Code) codes.Code {
	switch code {
	case api.CodeBadRequest, api.CodeTooLarge:
		return codes.InvalidArgument
	case api.CodeUnauthorized:
		return codes.Unauthenticated
	default:
	}
	switch api.KindOf(code).Outcome {
	case api.OutcomeNone:
		return codes.Unavailable
	case api.OutcomeDone:
		return codes.FailedPrecondition
	default:
		return codes.Internal
	}
}

// explainTable replaces the hint of a missing table: the client of an etcd call has never named one.
func explainTable(err error, table string) error {
	if e, ok := errors.AsType[*api.Error](err); ok && e.Code == api.CodeTableNotFound {
		return &api.Error{
			Code: e.Code, Message: "the table " + table + ", which this client's etcd calls go to, does not exist",
			Hint: "wait for its restore if it was lost; a new table needs tidal tables create " + table + " --history 1h",
		}
	}
	return err
}
