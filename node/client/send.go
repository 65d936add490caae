package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	// maxAnswer limits the size of a response. The status of a cluster with 10,000 tables takes a
	// few MiB.
	maxAnswer = 64 << 20
	// retryPause is the delay before a retry if the response has no Retry-After.
	retryPause = 100 * time.Millisecond

	// A client with fewer than manyEndpoints endpoints may be behind a load balancer, which picks a
	// node for each connection. Such a client tries balancedAttempts times before it concludes that
	// no node answers.
	manyEndpoints    = 3
	balancedAttempts = 5

	// maxSilence is the time without a response after which a connection counts as lost. A node
	// answers a row request within 8 s, even if the table has no owner.
	maxSilence = 10 * time.Second
	// minSilence is the least time that a row request gets at its first node, so that it outlasts
	// an election.
	minSilence = 2 * time.Second
	// slowUpload is the upload rate, in bytes a second, that is assumed when an attempt's timeout
	// is extended for the size of its body.
	slowUpload = 64 << 10
)

// call is one request of the API.
type call struct {
	method string
	path   string // escaped, with its query
	table  string // set only for a row request
	body   []byte
	header http.Header
	// idempotent marks a call that is safe to repeat, by nature or through its Idempotency-Key.
	idempotent bool
	writes     bool
	proxied    bool // the call comes from Client.Proxy
	// firstNode is the id of the node that gets the first attempt, if that is a ready endpoint. It may be empty.
	firstNode string
	// timeout is for calls that need longer than the client's timeout. A call that is refused again
	// and again still ends after the client's timeout.
	timeout time.Duration
	// headerTimeout limits how long the node may be silent before the response begins. If it is 0,
	// only the call's timeout applies.
	headerTimeout time.Duration

	position      api.Position      // the caller's position for a write with an Idempotency-Key
	forPosition   bool              // any response with a position is a success
	cluster       *chooser.Identity // the cluster that must answer; nil means the client's
	anyCluster    bool              // a node of another cluster may answer
	newConnection bool
	// bodyGap is the interval of the heartbeats in a streamed response, such as that of a watch. It
	// is 0 for an ordinary response.
	bodyGap  time.Duration
	silences int // earlier attempts that got no response
	// attempts is the record of the call, in which an attempt notes that net/http has sent it twice.
	// It is set for every write that has an Idempotency-Key.
	attempts *attempts
}

// answer is an HTTP response.
type answer struct {
	status int
	header http.Header
	body   []byte
}

// position returns the table position in the response's header, or zero if there is none.
func (a *answer) position() api.Position {
	at, _ := api.ParsePosition(a.header.Get(api.HeaderPosition))
	return at
}

// do tries the endpoints in turn until a response is final, all are unreachable, or the timeout
// expires.
func (c *Client) do(ctx context.Context, q call) (*answer, error) {
	ctx, cancel := c.limitCall(ctx, q.timeout)
	defer cancel()
	if q.header.Get(api.HeaderIdempotency) != "" {
		return c.doKeyed(ctx, q)
	}
	return c.doAfter(ctx, q, &attempts{})
}

// doAfter is do, continuing from the earlier attempts in t.
func (c *Client) doAfter(ctx context.Context, q call, t *attempts) (*answer, error) {
	q.attempts = t
	if c.o.Once {
		return c.attempt(ctx, q, t)
	}
	ctx, trying, stop := c.watchSlow(ctx, q)
	defer stop()
	if err := c.Choose(ctx); err != nil {
		return nil, err
	}
	addresses := c.nodes.NewTurn()
	addresses.BeginAt(q.firstNode)
	for n, failingSince := 0, time.Now(); ; n++ {
		var err error
		if q.cluster, err = t.bind(c.nodes.Cluster()); err != nil {
			return nil, t.final(ctx, err)
		}
		address, left := addresses.Next()
		q.headerTimeout = attemptTimeout(ctx, q, n, left)
		q.silences = len(t.unanswered)
		trying(address, t.refusal)
		begun := time.Now()
		a, err := c.sendVerified(ctx, address, q)
		if err == nil {
			c.retries.noteSuccess()
			if n > 0 {
				c.nodes.Prefer(address)
			}
			return a, nil
		}
		if mayBeCutOff(err) && len(c.nodes.Route()) == 1 {
			c.currentPool().http.CloseIdleConnections() // behind a load balancer, a new connection may reach another node
		}
		wait, again := t.failed(address, q, err)
		// Update the reason now, because Options.Slow may be called during the pause below.
		trying(address, t.refusal)
		if again && len(addresses.Untried()) == 0 {
			wait = max(wait, retryPause)
			again = c.deservesAnotherRound(ctx, addresses, t)
		}
		if time.Since(begun) > DefaultTimeout {
			// An attempt that ran this long was interrupted, not refused, so it does not count
			// towards the time limit for repeated refusals.
			failingSince = time.Now()
		}
		keepsFailing := q.timeout > c.o.Timeout && time.Since(failingSince) > c.o.Timeout
		if !again || keepsFailing || !sleepInTime(ctx, c.retries.pause(wait)) {
			return nil, t.final(ctx, err)
		}
	}
}

// deservesAnotherRound reports whether a call that has failed at every address should try them again.
func (c *Client) deservesAnotherRound(ctx context.Context, addresses *chooser.Turn, t *attempts) bool {
	if len(t.unanswered) < addresses.Tried() { // a node has responded
		return true
	}
	addresses.AwaitOthers(ctx)
	// Read the outlook before comparing the cluster below. In the other order, a change of the
	// cluster between the two reads would be missed.
	undecided, refusal := c.outlook()
	if len(addresses.Untried()) > 0 || t.cluster != c.nodes.Cluster() {
		return true
	}
	if refusal != nil {
		t.refusal = refusal
		return false
	}
	if t.unknownOutcome != nil {
		return true // a write whose outcome is unknown is retried until the timeout
	}
	maySwitchCluster := undecided && len(t.foreignAddresses) > 0
	return maySwitchCluster || t.mayReachAnotherNode(addresses.Tried())
}

// attemptTimeout returns the time limit for attempt n of a call, counted from 0, so that one hung
// node or lost connection cannot use up the call's time. A result of 0 means that the attempt has
// no limit of its own.
func attemptTimeout(ctx context.Context, q call, n, untried int) time.Duration {
	deadline, ok := progress.Deadline(ctx)
	if !ok || !q.idempotent || q.timeout > 0 {
		return 0
	}
	left := time.Until(deadline)
	row := q.table != ""
	limit := left / time.Duration(untried)
	if row && q.writes {
		limit = left // a write that is abandoned has an unknown outcome, so only silence ends it
	}
	if row {
		silence := maxSilence
		if n == 0 {
			silence = min(max(left/2, minSilence), maxSilence)
		}
		limit = min(limit, silence+time.Duration(len(q.body))*time.Second/slowUpload)
	}
	if limit == left {
		return 0
	}
	return max(limit, time.Millisecond)
}

// doJSON sends a call with a JSON body, and decodes the response into to unless that is nil.
func (c *Client) doJSON(ctx context.Context, q call, body, to any) error {
	var err error
	if q.body, err = json.Marshal(body); err != nil {
		return fmt.Errorf("write the request: %w", err)
	}
	a, err := c.do(ctx, q)
	if err != nil || to == nil {
		return err
	}
	return decode(a.body, to)
}

// callEndpoint makes one attempt at one endpoint and decodes the JSON response.
func (c *Client) callEndpoint(ctx context.Context, endpoint string, q call, to any) error {
	ctx, cancel := c.limitCall(ctx, q.timeout)
	defer cancel()
	a, err := c.send(ctx, endpoint, q)
	if err != nil {
		return asUnreachable(endpoint, err)
	}
	return decode(a.body, to)
}

// attempt makes one attempt at the next endpoint in round-robin order, or at the owner.
func (c *Client) attempt(ctx context.Context, q call, t *attempts) (*answer, error) {
	endpoint := c.endpoints[uint64(c.turns.Add(1))%uint64(len(c.endpoints))]
	endpoint = c.owners.endpoint(q.table, endpoint)
	a, err := c.send(ctx, endpoint, q)
	if c.o.Direct && q.table != "" {
		c.owners.learn(q.table, endpoint, a)
	}
	if err != nil {
		t.failed(endpoint, q, err)
		return nil, t.final(ctx, err)
	}
	return a, nil
}

// sleepInTime waits for d. It returns false if ctx ends, or would end, first.
func sleepInTime(ctx context.Context, d time.Duration) bool {
	if deadline, ok := progress.Deadline(ctx); ok && time.Until(deadline) < d {
		return false
	}
	return sleep.For(ctx, d)
}

// slowAfter is the duration of a call at which Options.Slow is notified.
const slowAfter = 3 * time.Second

// watchSlow notifies Options.Slow if the call q is still running after slowAfter. The caller must
// call trying before each attempt, with the endpoint and the last error response, so that the
// notification can give a reason. It must call stop when q has ended.
func (c *Client) watchSlow(ctx context.Context, q call) (_ context.Context, trying func(endpoint string, refusal error), stop func()) {
	if c.o.Slow == nil || q.timeout > 0 {
		return ctx, func(string, error) {}, func() {}
	}
	var reason atomic.Pointer[string]
	reason.Store(new("no endpoint has answered yet"))
	ctx = progress.Observe(ctx, func() { reason.Store(new("the network is slow, but the request is making progress")) })
	done := make(chan struct{})
	timer := time.AfterFunc(slowAfter, func() {
		defer close(done)
		c.slow.Do(func() { c.o.Slow(*reason.Load()) })
	})
	trying = func(endpoint string, refusal error) {
		text := endpoint + " has not answered yet"
		if refusal != nil {
			text = refusal.Error()
		}
		reason.Store(&text)
	}
	return ctx, trying, func() {
		if !timer.Stop() {
			<-done
		}
	}
}
