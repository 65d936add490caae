package contexts

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"io"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki"
)

// HintOf returns the hint for an error of a command that has talked to a cluster, or "". It adds to fault.HintOf the advice
// on the errors of the Go client, which knows neither commands nor contexts.
func HintOf(err error) string {
	if hint := fault.HintOf(err); hint != "" {
		return hint
	}

	if e, ok := errors.AsType[*api.Error](err); ok {
		return cmp.Or(commandFor(e.Code), e.Hint)
	}
	if e, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		return changedHint(e)
	}
	if errors.Is(err, client.ErrUnreachable) {
		return unreachableHint(err)
	}
	return ""
}

// forOtherSystems advises an operator who may have named a server of another system as a node of tidal.
const forOtherSystems = "for etcd, NATS, Patroni or Valkey, add a context instead: `tidal context add NAME --profile SYSTEM --node ID=HOST`; " +
	"under TLS it also needs --ca, and --cert and --key if the servers want a client certificate"

func unreachableHint(err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "for a node of tidal, give its bundle.crt as --ca, with an admin's --cert and --key, " +
			"which `tidal context add NAME --endpoint URL --force` stores; " + forOtherSystems
	}
	switch {
	case errors.Is(err, pki.ErrNoIdentity):
		return "that server is no node of tidal; " + forOtherSystems
	case errors.Is(err, client.ErrTLS):
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return "is a node running there, and is that its address? a large answer on a slow link needs a longer --timeout"
	case errors.Is(err, io.EOF):
		return "is a node running there, and is the scheme right? a server closes the connection if it gets https:// for http://, or the reverse"
	}
	return "is a node running there, and is that its address? --endpoint and --cluster name others"
}

// commandFor returns a hint that names a command, for errors whose own hint names an HTTP
// route. Otherwise it returns "".
func commandFor(code api.Code) string {
	switch code {
	case api.CodeTableNotFound:
		return "`tidal tables list` lists the tables, `tidal tables create` makes one, and `tidal backup restore` brings a lost one back"
	case api.CodeNodeNotFound:
		return "`tidal node list` lists the nodes"
	case api.CodeRollNotFound:
		return "`tidal roll history` lists the last rolls of this cluster, and --cluster NAME selects another of `tidal context list`; " +
			"on another system than tidal, you see the rolls of other operators only in a shared journal: docs/systems/reference/recipes.md#several-operators"
	default:
		return ""
	}
}

func changedHint(e *client.ChangedClusterError) string {
	if e.Member == "" {
		return "`tidal context show` prints the expected id; stop the nodes that founded another cluster, or correct the context"
	}
	return "stop the nodes of the wrong cluster. To use the former one, make " + e.Member +
		" an endpoint of the context in their place; to use the new one, run `tidal context reset`"
}
