package recipe

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"tidal/node/kit/clip"
	"tidal/node/kit/shelltext"
	"tidal/roll/internal/jq"
	"tidal/roll/remote"
)

// pageMax limits the bytes that a probe reads of an HTTP response.
const pageMax = 4 << 20

// Probe queries a node with a URL, which must answer 2xx, or with a command, which must exit with 0.
type Probe struct {
	url string
	// find is a regular expression that the body or the output must match. If it is empty, any text
	// is accepted.
	find    string
	command Template

	jq         string         // an expression that is applied to the answer before find
	expression *jq.Expression // the compiled form of jq, or nil

	// builtIn is set if the recipe leaves this question to its profile. All other fields are empty
	// then, and a prober cannot run the probe.
	builtIn bool
}

// probeOf parses a probe. The setting is a URL, a command, or a table that has one of the two and
// may also have the keys "jq" and "find". vars are the values of any one node. They are needed to
// recognise a URL that begins with a placeholder.
func probeOf(v any, vars map[string]string) (Probe, error) {
	// The two short forms are turned into a table, so that one loop reads all three.
	table, ok := v.(map[string]any)
	if !ok {
		table = map[string]any{"command": v}
		if s, isText := v.(string); isText && isHTTPURL(fill(s, vars)) {
			table = map[string]any{"url": s}
		}
	}

	var p Probe
	for key, x := range table {
		var err error
		switch s, text := x.(string); {
		case key == "url" && text:
			p.url = s
		case key == "find" && text:
			p.find = s
		case key == "jq" && text:
			p.jq = s
			p.expression, err = compileExpression(s, vars)
		case key == "command":
			p.command, err = templateOf(x)
		default:
			err = fmt.Errorf("has the key %q = %v: want url or command, and jq or find, as strings", key, x)
		}
		if err != nil {
			return Probe{}, err
		}
	}

	hasURL := p.url != ""
	hasCommand := !p.command.empty()
	if !p.empty() && hasURL == hasCommand {
		return Probe{}, errors.New("needs a url or a command, and not both")
	}
	return p, nil
}

func isHTTPURL(text string) bool {
	return strings.HasPrefix(text, "http://") || strings.HasPrefix(text, "https://")
}

func (p Probe) empty() bool {
	return p.url == "" && p.command.empty() && p.find == "" && p.jq == "" && !p.builtIn
}

// texts returns the parts of the probe that may have placeholders.
func (p Probe) texts() []string { return append([]string{p.url, p.find}, p.command.words...) }

func (p Probe) check(vars map[string]string, s secrets) error {
	if err := (Template{words: p.texts()}).check(vars); err != nil {
		return err
	}
	if err := s.checkIsNoArgument(p.command); err != nil {
		return err
	}
	if p.url != "" {
		withDummySecrets := s.replace(fill(p.url, vars), func(string) string { return "0" })
		if u, err := url.Parse(withDummySecrets); err != nil || u.Host == "" {
			return fmt.Errorf("is %q, which is not a URL", fill(p.url, vars))
		}
	}
	_, err := p.pattern(vars)
	return err
}

// pattern compiles the regular expression p.find, with its placeholders filled from vars. The
// inserted values match literally.
func (p Probe) pattern(vars map[string]string) (*regexp.Regexp, error) {
	literal := map[string]string{}
	for name, v := range vars {
		literal[name] = regexp.QuoteMeta(v)
	}
	return regexp.Compile(fill(p.find, literal))
}

func (p Probe) verbatim(vars map[string]string) string {
	text := "GET " + fill(p.url, vars)
	if p.url == "" {
		text = p.command.verbatim(vars)
	}
	if p.jq != "" {
		text += "  jq " + strings.TrimSpace(p.jq)
	}
	if p.find != "" {
		text += "  finds " + fill(p.find, vars)
	}
	return text
}

// answer is the result of a probe: the body of its HTTP response, or the output of its command.
type answer struct {
	text string
	err  error
}

// fetch gets a probe's URL, or runs its command.
func (c *Cluster) fetch(ctx context.Context, p Probe, vars map[string]string) answer {
	limit := c.Config.probeLimit
	if p.url != "" {
		call, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		text, err := fetchPage(call, c.HTTP, fill(p.url, vars), c.Config.secrets)
		return answer{text, err}
	}
	text, err := c.run(ctx, p.command, vars, limit, "TIDAL_NODE="+vars["node"])
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return answer{text, noAnswerError{error: errors.New("it did not answer in time")}}
	}
	if failed, ok := errors.AsType[*remote.CommandError](err); ok {
		err = commandAnswer(failed)
	}
	return answer{text, err}
}

// prober runs a probe, and returns its value. That is the first group that the probe's pattern
// captures, or the whole match if the pattern has no group, or the whole answer if there is no
// pattern.
type prober func(Probe) (string, error)

// prober returns a prober for one round of a node's probes. It caches the answers, so probes with
// the same URL or command query the node only once.
func (c *Cluster) prober(ctx context.Context, vars map[string]string) prober {
	answers := map[string]answer{}
	return func(p Probe) (string, error) {
		source := Probe{url: p.url, command: p.command}.verbatim(vars)
		if _, asked := answers[source]; !asked {
			answers[source] = c.fetch(ctx, p, vars)
		}
		evaluated := p.evaluate(ctx, answers[source], vars, c.Config.secrets)
		return p.value(evaluated, vars, c.Config.secrets)
	}
}

// value extracts the probe's value from the answer a, as the type prober describes, and hides any
// secrets in it. It fails if p.find does not match.
func (p Probe) value(a answer, vars map[string]string, s secrets) (string, error) {
	text := strings.TrimSpace(a.text)
	if a.err != nil || p.find == "" {
		return s.hide(text), a.err
	}
	pattern, err := p.pattern(vars)
	if err != nil {
		return "", err
	}
	found := pattern.FindStringSubmatch(text)
	if found == nil {
		return "", fmt.Errorf("%s is not in the answer: %.80s", pattern, withoutTimesAndIDs(shortened(shelltext.LastLine(s.hide(text)))))
	}
	if len(found) > 1 {
		return s.hide(found[1]), nil
	}
	return s.hide(found[0]), nil
}

// probeWithPeer runs the probe p for node m. If p has a placeholder such as {peer.host}, it selects
// a peer first.
func (c *Cluster) probeWithPeer(ctx context.Context, p Probe, m *member) error {
	vars, err := c.valuesFor(ctx, m, p.texts()...)
	if err == nil {
		_, err = c.prober(ctx, vars)(p)
	}
	return err
}

// noAnswerError marks a probe that got no answer, as opposed to a negative answer.
type noAnswerError struct {
	error

	// cannotRun is set if the probe's program is missing or not executable, or if its jq expression
	// fails.
	cannotRun bool
}

// exitError is the negative answer of a command.
type exitError struct {
	error

	code int
}

// The exit codes of a shell for a program that it cannot run.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// commandAnswer converts the failure of a probe's command into the probe's error. If the command
// was killed or could not run, the result is a noAnswerError. Any other failure is a negative
// answer.
func commandAnswer(failed *remote.CommandError) error {
	err := errors.New(failureText(failed))
	if code := remote.ExitCodeOf(failed); code != remote.NoExitCode {
		if code != exitNotExecutable && code != exitNotFound {
			return exitError{error: err, code: code}
		}
		return noAnswerError{error: err, cannotRun: true}
	}
	_, notInPath := errors.AsType[*exec.Error](failed.Err)
	_, notStarted := errors.AsType[*fs.PathError](failed.Err)
	return noAnswerError{error: err, cannotRun: notInPath || notStarted}
}

// fetchPage sends a GET request to address, and returns the body of the response. Its errors omit
// the local port, so that a repeated failure has the same text. It follows no redirect, because
// that may lead to another node.
func fetchPage(ctx context.Context, from *http.Client, address string, s secrets) (string, error) {
	client := *from
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.inURL(address), http.NoBody)
	if err != nil {
		return "", noAnswerError{error: errors.New(s.hide(err.Error()))}
	}

	res, err := client.Do(req)
	if err != nil {
		if inner, ok := errors.AsType[*net.OpError](err); ok {
			err = fmt.Errorf("%s: %w", inner.Op, inner.Err)
		}
		if ctx.Err() != nil {
			err = errors.New("it did not answer in time")
		}
		plain := fmt.Errorf("GET %s: %s", address, s.hide(err.Error()))
		return "", noAnswerError{error: classifiedError{error: plain, cause: causeByType(err)}}
	}

	b, err := io.ReadAll(io.LimitReader(res.Body, pageMax))
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return "", noAnswerError{error: fmt.Errorf("GET %s: its answer broke off", address)}
	}

	if to := res.Header.Get("Location"); res.StatusCode/100 == 3 && to != "" {
		return "", fmt.Errorf("GET %s: %s to %.120s, which is not followed: it may be another node's", address, res.Status, s.hide(to))
	}
	if res.StatusCode/100 != 2 {
		return "", fmt.Errorf("GET %s: %s: %.120s", address, res.Status, withoutTimesAndIDs(shortened(shelltext.LastLine(s.hide(string(b))))))
	}
	return string(b), nil
}

// shortened clips a program's output and joins its lines, so that it fits into a one-line message.
func shortened(text string) string {
	const maxBytes = 500
	return strings.ReplaceAll(clip.To(text, maxBytes), "\n", " ")
}

// withoutTimesAndIDs replaces the times and ids in a text, so that a repeated failure always has
// the same text.
func withoutTimesAndIDs(text string) string {
	text = regexp.MustCompile(`\d{4}-\d\d-\d\d([T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:?\d\d)?)?|\d\d:\d\d:\d\d(\.\d+)?`).ReplaceAllString(text, "…")
	return regexp.MustCompile(`\b[0-9a-fA-F-]{8,}\b`).ReplaceAllStringFunc(text, func(word string) string {
		if strings.ContainsAny(word, "0123456789") && strings.Trim(word, "0123456789") != "" {
			return "…"
		}
		return word
	})
}

// commandOutputKept is the number of bytes that remote.Process keeps from the end of an output.
const commandOutputKept = 64 << 10

// ExpressionError is a jq expression that cannot be compiled. Read returns it among its errors.
type ExpressionError struct {
	Key         string // The key within the cluster, such as "safe.jq".
	LinesBefore int    // The number of the expression's lines before the fault.

	cause error
}

// Error implements error.
func (e *ExpressionError) Error() string {
	return fmt.Sprintf("%s is not a valid expression: %v", e.Key, e.cause)
}

// compileExpression compiles the jq expression of a probe. Each key of vars becomes a jq variable,
// except for the keys that refer to a peer.
func compileExpression(source string, vars map[string]string) (*jq.Expression, error) {
	ofPeer := func(name string) bool { return strings.HasPrefix(name, peerPrefix) }
	return jq.Compile(source, slices.DeleteFunc(slices.Sorted(maps.Keys(vars)), ofPeer))
}

// evaluate applies the probe's jq expression, if it has one, to the answer a. If the expression is
// faulty, the result says that the probe cannot run. It must not look like a negative answer, or a
// broken leader probe would make the leader look like a follower.
func (p Probe) evaluate(ctx context.Context, a answer, vars map[string]string, s secrets) answer {
	if p.expression == nil || a.err != nil {
		return a
	}
	if p.url == "" && len(a.text) >= commandOutputKept {
		return answer{err: cannotRunf("it prints %d KiB or more, which is too much for jq", commandOutputKept>>10)}
	}
	text, err := p.expression.Evaluate(ctx, a.text, vars)
	if err == nil {
		return answer{text: text}
	}
	message := shortened(s.hide(err.Error()))
	refusal, refuses := errors.AsType[*jq.RefusalError](err)
	if refuses && refusal.IsRaised {
		return answer{err: raisedError{errors.New(message)}}
	}
	if refuses {
		return answer{err: errors.New(message)}
	}
	// jq's error messages quote the start of a value, and hide would not recognise a secret that is
	// cut off there. So drop the quotation if the answer contains a secret.
	if s.hide(a.text) != a.text {
		message, _, _ = strings.Cut(message, " (")
	}
	return answer{err: cannotRunf("%s", message)}
}

// raisedError is the negative answer of a jq expression that has called error("REASON").
type raisedError struct{ error }

func cannotRunf(format string, args ...any) error {
	return noAnswerError{error: fmt.Errorf(format, args...), cannotRun: true}
}
