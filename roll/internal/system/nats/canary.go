package nats

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	natsclient "github.com/nats-io/nats.go"
	"golang.org/x/sync/errgroup"

	"tidal/roll/internal/system"
)

// canaryWord begins each message of the canary, and replaces the wildcards in the subject of its stream.
const canaryWord = "tidal-canary"

// readConcurrency limits the reads with which the canary looks for its messages at the end of a roll.
const readConcurrency = 64

func describeCanary(values map[string]string) string {
	switch {
	case values[valueCanarySubject] != "":
		return "publishes to the subject " + values[valueCanarySubject] + ", and reads each message back" + system.CanaryFindsLosses
	case values[valueCanaryStream] != "":
		return "publishes to the stream " + values[valueCanaryStream] + ", and reads each message back" + system.CanaryFindsLosses
	}
	return "only lists the streams, so it cannot see what publishers see. The value canary_stream or canary_subject makes it publish"
}

// canary implements system.Canary. It publishes only where the operator has allowed that, because
// consumers would get its messages.
type canary struct {
	recipe *system.Recipe
	stream string
	// run makes the messages of this roll differ from those of any other.
	run string
	// firstNumber is above the numbers in the messages of earlier runs.
	firstNumber uint64
	away        []string

	mu struct {
		sync.Mutex
		subject      string
		acknowledged []storedMessage
		// knownLosses is the highest result of a search so far.
		knownLosses uint64
	}
}

// storedMessage is a message whose publication JetStream has acknowledged.
type storedMessage struct {
	Stream   string `json:"stream"`
	Sequence uint64 `json:"seq"`

	number uint64
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary {
	values := c.recipe.Nodes[0].Values
	writer := &canary{recipe: &c.recipe, stream: values[valueCanaryStream], run: rand.Text()}
	writer.mu.subject = values[valueCanarySubject]
	return writer
}

// Attempt implements system.Canary.
func (c *canary) Attempt(ctx context.Context, n uint64) error {
	opened, err := connect(ctx, c.recipe, c.away...)
	if err != nil {
		return err
	}
	defer opened.close()

	subject, err := c.subject(ctx, opened)
	if err != nil {
		return err
	}
	if subject == "" {
		return listStreams(ctx, opened)
	}

	number := c.firstNumber + n
	message, err := request[storedMessage](ctx, opened, subject, c.content(number))
	if errors.Is(err, natsclient.ErrPermissionViolation) {
		return fmt.Errorf("let tidal's user publish to %s: %w", subject, err)
	}
	if err != nil {
		return fmt.Errorf("publish to %s: %w", subject, err)
	}
	if message.Stream == "" {
		return fmt.Errorf("publish to %s: the answer is no acknowledgement of a stream", subject)
	}
	message.number = number

	c.mu.Lock()
	c.mu.acknowledged = append(c.mu.acknowledged, message)
	c.mu.Unlock()

	isLost, err := c.isLost(ctx, opened, message)
	if isLost {
		return errors.New("the stream lacks a message that it has just acknowledged")
	}
	return err
}

func (c *canary) content(number uint64) []byte {
	return fmt.Appendf(nil, "%s %s %d", canaryWord, c.run, number)
}

// listStreams asks the leader of JetStream's metadata. Without JetStream, the login was the whole attempt.
func listStreams(ctx context.Context, opened *session) error {
	hasJetStream, _ := opened.connection.ConnectedServerJetStream()
	if !hasJetStream || opened.connection.IsSystemAccount() {
		return nil
	}
	if _, err := opened.streamNames(ctx, 0); err != nil && !hasCode(err, codeAccountHasNoAccess) {
		return fmt.Errorf("list the streams: %w", err)
	}
	return nil
}

// subject returns the subject to publish to, or "" if the operator has named neither a subject nor a stream.
func (c *canary) subject(ctx context.Context, opened *session) (string, error) {
	c.mu.Lock()
	known := c.mu.subject
	c.mu.Unlock()
	if known != "" || c.stream == "" {
		return known, nil
	}

	info, err := opened.streamInfo(ctx, c.stream)
	if err != nil {
		return "", fmt.Errorf("look up the stream %s: %w", c.stream, err)
	}
	if len(info.Config.Subjects) == 0 {
		return "", fmt.Errorf("the stream %s has no subject, so it takes no messages", c.stream)
	}

	tokens := strings.Split(info.Config.Subjects[0], ".")
	for i, token := range tokens {
		if token == "*" || token == ">" {
			tokens[i] = canaryWord
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.subject = strings.Join(tokens, ".")
	return c.mu.subject, nil
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	c.mu.Lock()
	messages := slices.Clone(c.mu.acknowledged)
	c.mu.Unlock()
	if len(messages) == 0 {
		return 0, nil
	}

	opened, err := connect(ctx, c.recipe, c.away...)
	if err != nil {
		return 0, err
	}
	defer opened.close()

	var lost atomic.Uint64
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(readConcurrency)
	for _, message := range messages {
		reads.Go(func() error {
			isLost, readErr := c.isLost(ctx, opened, message)
			if isLost {
				lost.Add(1)
			}
			return readErr
		})
	}
	if err = reads.Wait(); err != nil {
		return 0, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.knownLosses = max(c.mu.knownLosses, lost.Load())
	return c.mu.knownLosses, nil
}

// isLost reads the message from the leader of its stream. A missing message is no loss if the stream may
// have removed it, as a work queue or a stream with limits does. The stream then still knows its sequence.
func (c *canary) isLost(ctx context.Context, opened *session, m storedMessage) (bool, error) {
	type messageAnswer struct {
		Message struct {
			Data []byte `json:"data"`
		} `json:"message"`
	}
	answer, err := request[messageAnswer](ctx, opened, "$JS.API.STREAM.MSG.GET."+m.Stream, fmt.Appendf(nil, `{"seq":%d}`, m.Sequence))
	switch {
	case err == nil:
		return !bytes.Equal(answer.Message.Data, c.content(m.number)), nil
	case hasCode(err, codeNoSuchStream):
		return true, nil
	case !hasCode(err, codeNoSuchMessage):
		return false, fmt.Errorf("read from the stream %s: %w", m.Stream, err)
	}

	info, err := opened.streamInfo(ctx, m.Stream)
	if err != nil {
		return false, fmt.Errorf("look up the stream %s: %w", m.Stream, err)
	}
	return info.State.LastSequence < m.Sequence || !info.Config.removesMessages(), nil
}

// What follows carries the canary's messages from one run of a roll to the next.

const (
	savedCanaryVersion = 1

	// The saved state has room for only so many spans. A stream that has lost its end lacks the newest ones, and a stream
	// that was erased lacks all. So the spans in the middle are left out.
	oldestSavedSpans = 4
	newestSavedSpans = 24

	// longestSpan limits the work that a damaged journal can cause. It is enough for a day of attempts.
	longestSpan = 100_000
)

// savedCanary is the result of Save.
type savedCanary struct {
	Version int    `json:"version"`
	Run     string `json:"run"`
	Stream  string `json:"stream,omitempty"`
	Spans   []span `json:"spans,omitempty"`
	Lost    uint64 `json:"lost,omitempty"`
}

// span is a row of messages whose sequences and numbers both rise by one.
type span struct {
	Sequence uint64 `json:"s"`
	Number   uint64 `json:"n"`
	Count    uint64 `json:"c"`
}

// Begin implements system.Canary.
func (c *canary) Begin(start system.CanaryStart) error {
	c.away = start.Away
	if start.Earlier == nil {
		return nil
	}

	var saved savedCanary
	if err := json.Unmarshal(start.Earlier, &saved); err != nil {
		return fmt.Errorf("read the saved state of the canary: %w", err)
	}
	if saved.Version != savedCanaryVersion {
		return fmt.Errorf("the saved state of the canary has the unknown version %d", saved.Version)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.run = saved.Run
	c.mu.knownLosses = saved.Lost
	for _, earlier := range saved.Spans {
		for offset := range min(earlier.Count, longestSpan) {
			message := storedMessage{Stream: saved.Stream, Sequence: earlier.Sequence + offset, number: earlier.Number + offset}
			c.mu.acknowledged = append(c.mu.acknowledged, message)
			c.firstNumber = max(c.firstNumber, message.number+1)
		}
	}
	return nil
}

// Save implements system.Canary.
func (c *canary) Save() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	saved := savedCanary{Version: savedCanaryVersion, Run: c.run, Lost: c.mu.knownLosses}
	for _, message := range c.mu.acknowledged {
		if message.Stream != saved.Stream {
			saved.Stream, saved.Spans = message.Stream, nil // The subject has moved to another stream.
		}

		if last := len(saved.Spans) - 1; last >= 0 && saved.Spans[last].isContinuedBy(message) {
			saved.Spans[last].Count++
		} else {
			saved.Spans = append(saved.Spans, span{Sequence: message.Sequence, Number: message.number, Count: 1})
		}
	}
	if len(saved.Spans) > oldestSavedSpans+newestSavedSpans {
		saved.Spans = slices.Delete(saved.Spans, oldestSavedSpans, len(saved.Spans)-newestSavedSpans)
	}

	text, _ := json.Marshal(saved) //nolint:errchkjson // Strings and numbers always encode.
	return text
}

func (s span) isContinuedBy(message storedMessage) bool {
	return s.Count < longestSpan && message.Sequence == s.Sequence+s.Count && message.number == s.Number+s.Count
}

// TryRoute implements system.Routed. It only lists the streams, because consumers would get what it published.
func (c *cluster) TryRoute(ctx context.Context) error {
	balancer := system.Node{Values: maps.Clone(c.recipe.Nodes[0].Values)}
	balancer.Values["host"] = c.recipe.Route.Host
	balancer.Values["port"] = c.recipe.Route.Port

	opened, err := connectTo(ctx, &c.recipe, balancer)
	if err != nil {
		return err
	}
	defer opened.close()

	// A request that is sent during an election gets no answer at all.
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	return listStreams(ctx, opened)
}
