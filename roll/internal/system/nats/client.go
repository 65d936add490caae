package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"

	natsclient "github.com/nats-io/nats.go"

	"tidal/roll/internal/system"
)

// This file connects to the port for clients, which the handover and the canary need.

// session is a connection to one server. It never reconnects, so each failure is seen.
type session struct {
	connection *natsclient.Conn
	// denials gets the server's refusal of a subject, which is all that it answers to such a request.
	denials chan error
}

// connect opens a session with any node that accepts one, and tries them in a random order as clients do.
// It takes a node in avoided only if no other accepts.
func connect(ctx context.Context, recipe *system.Recipe, avoided ...string) (*session, error) {
	var nodes, lastResort []system.Node
	for _, index := range rand.Perm(len(recipe.Nodes)) { //nolint:gosec // The order protects nothing.
		if node := recipe.Nodes[index]; slices.Contains(avoided, node.ID) {
			lastResort = append(lastResort, node)
		} else {
			nodes = append(nodes, node)
		}
	}

	var failure error
	for _, node := range append(nodes, lastResort...) {
		opened, err := connectTo(ctx, recipe, node)
		if err == nil {
			return opened, nil
		}
		// A refused login explains more than a server that is down.
		if failure == nil || system.IsUnknown(err) {
			failure = err
		}
		if ctx.Err() != nil {
			break
		}
	}
	return nil, failure
}

func connectTo(ctx context.Context, recipe *system.Recipe, node system.Node) (*session, error) {
	denials := make(chan error, 1)
	noteDenial := func(_ *natsclient.Conn, _ *natsclient.Subscription, cause error) {
		select {
		case denials <- cause:
		default: // One refusal is enough.
		}
	}

	options, err := loginOptions(recipe.Getenv)
	if err != nil {
		return nil, err
	}
	options = append(options, tlsOptions(recipe, node)...)
	options = append(options,
		natsclient.Name("tidal"),
		natsclient.Timeout(recipe.Timeout),
		natsclient.NoReconnect(),
		natsclient.ErrorHandler(noteDenial),
	)

	connection, err := natsclient.Connect("nats://"+net.JoinHostPort(node.Values["host"], node.Values["port"]), options...)
	if err != nil {
		return nil, explainConnectionFailure(ctx, err)
	}
	return &session{connection: connection, denials: denials}, nil
}

// refusedLoginError says that a server runs, and refuses a login. What tidal wanted to know is unknown then.
type refusedLoginError struct{ cause error }

// Error implements error.
func (e *refusedLoginError) Error() string { return e.Unwrap().Error() }

// Unwrap returns a *system.UnknownError.
func (e *refusedLoginError) Unwrap() error {
	return system.Unknownf("%v; export NATS_USER and NATS_PASSWORD, NATS_TOKEN, NATS_CREDS or NATS_NKEY", e.cause)
}

func explainConnectionFailure(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, natsclient.ErrAuthorization), errors.Is(err, natsclient.ErrAuthExpired), errors.Is(err, natsclient.ErrAuthRevoked):
		return &refusedLoginError{cause: err}
	case errors.Is(err, io.EOF), errors.Is(err, os.ErrDeadlineExceeded):
		return errors.New(`the server sends no greeting; if its TLS has handshake_first, set the value handshake_first to "true"`)
	}
	return system.PlainCause(ctx, err)
}

// loginOptions reads the credentials from the variables that the program nats reads.
func loginOptions(getenv func(string) string) ([]natsclient.Option, error) {
	user, password := getenv("NATS_USER"), getenv("NATS_PASSWORD")
	var options []natsclient.Option
	if user != "" && password != "" {
		options = append(options, natsclient.UserInfo(user, password))
	} else if token := cmp.Or(getenv("NATS_TOKEN"), user); token != "" {
		options = append(options, natsclient.Token(token))
	}

	switch {
	case getenv("NATS_CREDS") != "":
		options = append(options, natsclient.UserCredentials(getenv("NATS_CREDS")))
	case getenv("NATS_JWT") != "":
		options = append(options, natsclient.UserJWTAndSeed(getenv("NATS_JWT"), getenv("NATS_SEED")))
	case getenv("NATS_NKEY") != "":
		option, err := natsclient.NkeyOptionFromSeed(getenv("NATS_NKEY"))
		if err != nil {
			return nil, system.Unknownf("NATS_NKEY: %v", err)
		}
		options = append(options, option)
	}
	return options, nil
}

// tlsOptions uses the recipe's files, and otherwise those that the variables of the program nats name.
func tlsOptions(recipe *system.Recipe, node system.Node) []natsclient.Option {
	var options []natsclient.Option
	if authorities := cmp.Or(recipe.CA, recipe.Getenv("NATS_CA")); authorities != "" {
		options = append(options, natsclient.Secure(&tls.Config{MinVersion: tls.VersionTLS12}), natsclient.RootCAs(authorities))
	}
	if certificate := cmp.Or(recipe.Cert, recipe.Getenv("NATS_CERT")); certificate != "" {
		options = append(options, natsclient.ClientCert(certificate, cmp.Or(recipe.Key, recipe.Getenv("NATS_KEY"))))
	}
	if node.Values[valueHandshakeFirst] == "true" {
		options = append(options, natsclient.TLSHandshakeFirst())
	}
	return options
}

func (s *session) close() { s.connection.Close() }

// These are codes of JetStream's errors.
const (
	codeNoSuchMessage      = 10037
	codeAccountHasNoAccess = 10039
	codeNoSuchStream       = 10059
)

// apiError is an error that JetStream has answered.
type apiError struct {
	Code        int    `json:"err_code"`
	Description string `json:"description"`
}

// Error implements error.
func (e *apiError) Error() string { return e.Description }

func hasCode(err error, code int) bool {
	answered, isAnswer := errors.AsType[*apiError](err)
	return isAnswer && answered.Code == code
}

// request sends one request, never repeats it, and decodes JetStream's answer.
func request[Answer any](ctx context.Context, s *session, subject string, body []byte) (Answer, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case denial := <-s.denials:
			cancel(denial)
		case <-ctx.Done():
		}
	}()

	var answer Answer
	reply, err := s.connection.RequestWithContext(ctx, subject, body)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, natsclient.ErrPermissionViolation) {
		return answer, cause
	}
	if err != nil {
		return answer, system.PlainCause(ctx, err)
	}

	var outcome struct {
		Error *apiError `json:"error"`
	}
	if err = errors.Join(json.Unmarshal(reply.Data, &outcome), json.Unmarshal(reply.Data, &answer)); err != nil {
		return answer, fmt.Errorf("the answer to %s is not from JetStream", subject)
	}
	if outcome.Error != nil {
		return answer, outcome.Error
	}
	return answer, nil
}

// streamNames is one page of the names of an account's streams.
type streamNames struct {
	Total int      `json:"total"`
	Names []string `json:"streams"`
}

func (s *session) streamNames(ctx context.Context, offset int) (streamNames, error) {
	return request[streamNames](ctx, s, "$JS.API.STREAM.NAMES", fmt.Appendf(nil, `{"offset":%d}`, offset))
}

func (s *session) streamInfo(ctx context.Context, stream string) (streamInfo, error) {
	return request[streamInfo](ctx, s, "$JS.API.STREAM.INFO."+stream, nil)
}
