package shell

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
	"tidal/roll/generic"
)

// ExitCode is the exit status of the process. The numbers are part of the command line's contract;
// docs/reference/commands.md lists them and a test compares the two.
type ExitCode int

// The exit codes.
const (
	ExitOK          ExitCode = 0
	ExitFailed      ExitCode = 1   // the command failed
	ExitUsage       ExitCode = 2   // the command line is wrong
	ExitConfig      ExitCode = 3   // configuration or storage
	ExitUnreachable ExitCode = 4   // no node could be reached
	ExitAuth        ExitCode = 5   // certificates or permissions
	ExitNotReady    ExitCode = 6   // not ready in time
	ExitRefused     ExitCode = 7   // refused by a safety check
	ExitPaused      ExitCode = 8   // paused, to be resumed
	ExitLocked      ExitCode = 9   // someone else holds the lock
	ExitDegraded    ExitCode = 10  // the cluster works, with problems
	ExitAborted     ExitCode = 11  // aborted and undone
	ExitInternal    ExitCode = 70  // a defect of tidal
	ExitInterrupted ExitCode = 130 // stopped by a signal
)

// ExitMeaning pairs a code with the words that docs/reference/commands.md uses for it.
type ExitMeaning struct {
	Code    ExitCode
	Meaning string
}

// ExitMeanings returns every code in order.
func ExitMeanings() []ExitMeaning {
	return []ExitMeaning{
		{ExitOK, "ok"},
		{ExitFailed, "failed"},
		{ExitUsage, "usage: the command line is wrong"},
		{ExitConfig, "configuration or storage"},
		{ExitUnreachable, "cannot reach a node"},
		{ExitAuth, "certificates or permissions"},
		{ExitNotReady, "not ready in time"},
		{ExitRefused, "refused by a safety check"},
		{ExitPaused, "paused"},
		{ExitLocked, "locked by someone else"},
		{ExitDegraded, "degraded"},
		{ExitAborted, "aborted and undone"},
		{ExitInternal, "internal error"},
		{ExitInterrupted, "interrupted"},
	}
}

// ErrReported marks an error that a child process has already printed.
var ErrReported = errors.New("reported already")

// cliError attaches an exit code or a hint to an error.
type cliError struct {
	code ExitCode // 0: taken from err
	hint string   // "": taken from err
	err  error
}

func (e *cliError) Error() string { return e.err.Error() }
func (e *cliError) Unwrap() error { return e.err }

// WithCode attaches an exit code to err. It returns nil for a nil err.
func WithCode(code ExitCode, err error) error {
	if err == nil {
		return nil
	}
	return &cliError{code: code, err: err}
}

// WithHint attaches a line of advice to err. It returns nil for a nil err.
func WithHint(err error, hint string) error {
	if err == nil {
		return nil
	}
	return &cliError{hint: hint, err: err}
}

// Usagef returns an error about the command line itself: exit 2.
func Usagef(format string, args ...any) error {
	return WithCode(ExitUsage, fmt.Errorf(format, args...))
}

// CodeOf returns the outermost exit code attached to err, or the default for its type.
func CodeOf(err error) ExitCode {
	if err == nil {
		return ExitOK
	}
	for e := err; e != nil; {
		var ce *cliError
		if !errors.As(e, &ce) {
			break
		}
		if ce.code != ExitOK {
			return ce.code
		}
		e = ce.err
	}
	return codeOfKind(err)
}

// codeOfKind returns the default exit code for the type of err.
func codeOfKind(err error) ExitCode {
	if e, ok := errors.AsType[*pki.Error](err); ok {
		switch e.Kind {
		case pki.KindUsage:
			return ExitUsage
		case pki.KindFiles:
			return ExitConfig
		case pki.KindRefused:
			return ExitRefused
		case pki.KindLocked:
			return ExitLocked
		}
	}
	if _, ok := errors.AsType[*generic.SilentError](err); ok {
		return ExitUnreachable
	}
	if _, ok := errors.AsType[*generic.UnsupportedError](err); ok {
		return ExitConfig
	}
	if _, ok := errors.AsType[*generic.BusyError](err); ok {
		return ExitLocked
	}
	if _, ok := errors.AsType[*client.MixedClustersError](err); ok {
		return ExitConfig
	}
	if _, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		return ExitRefused
	}
	switch code := api.CodeOf(err); {
	case code == api.CodeUnauthorized || code == api.CodeForbidden:
		return ExitAuth
	case code == api.CodeConflict || code == api.CodePreconditionFailed:
		return ExitRefused
	case code == api.CodeNotReady:
		return ExitNotReady
	case errors.Is(err, client.ErrTLS):
		return ExitAuth
	case errors.Is(err, client.ErrUnreachable):
		return ExitUnreachable
	case errors.Is(err, context.Canceled):
		return ExitInterrupted
	}
	return ExitFailed
}

// HintOf returns the outermost hint of err, or "".
func HintOf(err error) string {
	for e := err; e != nil; {
		var ce *cliError
		if !errors.As(e, &ce) {
			break
		}
		if ce.hint != "" {
			return ce.hint
		}
		e = ce.err
	}
	if e, ok := errors.AsType[*api.Error](err); ok {
		return cmp.Or(commandFor(e.Code), e.Hint)
	}
	if e, ok := errors.AsType[*pki.Error](err); ok {
		return e.Hint
	}
	if e, ok := errors.AsType[*generic.BusyError](err); ok {
		return "the lock's holder is suspended or hangs: `fuser " + e.Path + "` names the process; resume it (kill -CONT) or end it"
	}
	if e, ok := errors.AsType[*generic.SilentError](err); ok {
		return silentNodesHint(e)
	}
	if e, ok := errors.AsType[*client.ChangedClusterError](err); ok {
		return changedHint(e)
	}
	if errors.Is(err, client.ErrUnreachable) {
		return unreachableHint(err)
	}
	return ""
}

// silentNodesHint advises on a cluster of another system in which the probes of every node fail.
// It has only the text of the failure, because a probe can be another program, such as etcdctl.
func silentNodesHint(silent *generic.SilentError) string {
	says := func(text string) bool { return strings.Contains(silent.Why, text) }

	// A node refuses a certificate of another authority in the same ways as a missing one.
	const ifAlreadySet = "; if these are set already, the nodes may not trust the authority that has signed the client certificate"

	switch {
	case says("the recipe's client certificate has expired"):
		return "replace that file and its key; `tidal certs renew` does so once tls.clients names it, see docs/reference/certificates.md#clients"
	case says("certificate signed by unknown authority"):
		return "in the operator's file, set the cluster's ca to the authority that signed the nodes' certificates; " +
			"with a built-in profile, `tidal context add NAME --force --ca FILE` does that"
	case says("tls: bad certificate"), says("tls: certificate required"), says("tls: unknown certificate authority"):
		return "the nodes want a client certificate that they trust: `tidal context add NAME --force --cert FILE --key FILE`"
	case says("error reading server preface"), says("HTTP request to an HTTPS server"):
		return "if the nodes use TLS, run `tidal context add NAME --force --ca FILE`, if needed with --cert and --key" + ifAlreadySet
	case says("handshake failed: EOF"), says("does not look like a TLS handshake"), says("HTTP response to HTTPS client"):
		return "the recipe uses TLS, but the nodes do not answer with TLS; if they run without it, add the context again " +
			"without --ca, --cert and --key: `tidal context add NAME --force --profile SYSTEM --node ID=HOST`; " +
			"that replaces the whole recipe, so name every node, and repeat your other settings"
	case says("broken pipe"), says("connection reset by peer"):
		// Under TLS 1.3, a client writes before it learns that its certificate is refused, so it often misses that answer.
		return "the nodes accept a connection and then close it, as they do if they want TLS or a client certificate: " +
			"`tidal context add NAME --force --ca FILE --cert FILE --key FILE`" + ifAlreadySet
	}
	return "do the nodes answer this machine? their addresses are in the operator's file, which `tidal context show NAME` names"
}

// forOtherSystems advises an operator who may have named a server of another system as a node of tidal.
const forOtherSystems = "for etcd, NATS, Patroni or Valkey, add a context instead: `tidal context add NAME --profile SYSTEM --node ID=HOST`; " +
	"under TLS it also needs --ca, and --cert and --key if the servers want a client certificate"

// LacksTidalIdentity reports whether an error is about a certificate that was not made for tidal.
func LacksTidalIdentity(err error) bool {
	return strings.Contains(err.Error(), "names no tidal identity")
}

func unreachableHint(err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "for a node of tidal, give its bundle.crt as --ca, with an admin's --cert and --key, " +
			"which `tidal context add NAME --endpoint URL --force` stores; " + forOtherSystems
	}
	switch {
	case LacksTidalIdentity(err):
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
			"on another system than tidal, you see the rolls of other operators only in a shared journal: docs/reference/recipes.md#several-operators"
	default:
		return ""
	}
}

// ReportError prints err and its hint to stderr.
func (a *App) ReportError(err error) {
	text := strings.TrimPrefix(err.Error(), "tidal ")
	text = strings.ReplaceAll(text, "tls: tls: ", "tls: ") //nolint:dupword // of client.ErrTLS, and of crypto/tls
	if e, ok := errors.AsType[*api.Error](err); ok && e.Hint != "" {
		// The hint has a line of its own.
		bare := *e
		bare.Hint = ""
		text = replaceLast(text, e.Error(), bare.Error())
	}
	if CodeOf(err) == ExitInterrupted {
		text = strings.ReplaceAll(text, context.Canceled.Error(), "interrupted")
	}
	// A misplaced token ends up in the message about that argument.
	text = shorten(regexp.MustCompile(`tidal1_[\w-]+`).ReplaceAllString(text, "tidal1_…"))
	text = wrapMessage("tidal: "+a.cleanMessage(a.completeNote(text)), TerminalWidth(a.Stderr))
	// A hint often ends in a command, which could not be pasted if it had a line break.
	if hint := HintOf(err); hint != "" {
		text += "\nhint: " + a.cleanMessage(shorten(hint))
	}
	// A failed write to stderr cannot be reported.
	_, _ = fmt.Fprintln(a.Stderr, text)
}

// shorten takes the middle out of a message that quotes too much input.
func shorten(text string) string {
	const half = 8 << 10
	if len(text) <= 2*half {
		return text
	}
	return strings.ToValidUTF8(text[:half]+" … "+text[len(text)-half:], "")
}

// replaceLast replaces the last occurrence of old in s.
func replaceLast(s, old, with string) string {
	i := strings.LastIndex(s, old)
	if i < 0 {
		return s
	}
	return s[:i] + with + s[i+len(old):]
}
