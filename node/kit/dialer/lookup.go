package dialer

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"tidal/node/kit/progress"
)

const (
	// freshAnswerWait is the time that a lookup has before the last good answer is used in its place.
	freshAnswerWait = 100 * time.Millisecond
	// lookupTimeout leaves a resolver its usual 5 s for a silent nameserver, for several search domains.
	lookupTimeout = 40 * time.Second
	// prepareEvery is the least time between two lookups by Prepare of a name that has no answer.
	prepareEvery = time.Minute
)

// name is a Dialer's record of one HOST:PORT. The Dialer's lock guards it.
type name struct {
	targets []string  // the last good answer as IP:PORT, the preferred one first; replaced instead of changed
	running *lookup   // nil between lookups
	asked   time.Time // start of the last lookup
}

// lookup is one question to the resolver, which all dials of that time share.
type lookup struct {
	began time.Time
	done  chan struct{}
	err   error // set before done is closed
}

// resolve returns at least one target for an address, the preferred one first. It always asks the
// resolver, so that a name's new address is used at once.
func (d *Dialer) resolve(ctx context.Context, address string) ([]string, error) {
	host, _, _ := net.SplitHostPort(address) // the caller has checked it
	l := d.startLookup(ctx, address)
	wait := time.Until(l.began.Add(freshAnswerWait))
	for waits := 0; ; waits++ {
		var failure error
		select {
		case <-l.done:
			failure = cmp.Or[error](l.err, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true})
		case <-ctx.Done():
			return nil, &net.DNSError{Err: "no nameserver has answered yet", Name: host, IsTimeout: true, UnwrapErr: ctx.Err()}
		case <-time.After(wait):
		}
		if targets := d.knownTargets(address); len(targets) > 0 {
			return targets, nil
		}
		if failure != nil {
			if waits > 0 {
				progress.NoteLoss(ctx)
			}
			return nil, failure
		}
		progress.Note(ctx) // the node is not silent: it has not been asked yet
		wait = freshAnswerWait
	}
}

// Prepare looks HOST:PORT up in the background, unless an answer is known. A later failover to that
// address then need not wait for a nameserver.
func (d *Dialer) Prepare(ctx context.Context, address string) {
	d.mu.Lock()
	n := d.names[address]
	isDue := n == nil || (len(n.targets) == 0 && time.Since(n.asked) >= prepareEvery)
	d.mu.Unlock()
	if isDue && isName(address) {
		d.startLookup(ctx, address)
	}
}

func isName(address string) bool {
	host, _, err := net.SplitHostPort(address)
	_, notIP := netip.ParseAddr(host)
	return err == nil && host != "" && notIP != nil
}

func (d *Dialer) knownTargets(address string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.names[address].targets
}

// startLookup returns the running lookup of an address, and starts one if there is none.
func (d *Dialer) startLookup(ctx context.Context, address string) *lookup {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.names == nil {
		d.names = map[string]*name{}
	}
	if d.names[address] == nil {
		d.names[address] = &name{}
	}
	n := d.names[address]
	if n.running == nil {
		n.asked = time.Now()
		n.running = &lookup{began: n.asked, done: make(chan struct{})}
		// Nobody waits for this goroutine: its answer is for the attempt after the one that gives up.
		go d.runLookup(context.WithoutCancel(ctx), address, n)
	}
	return n.running
}

// runLookup asks the resolver. After a failure the last good answer stays, unless a nameserver has
// said that the name is gone.
func (d *Dialer) runLookup(ctx context.Context, address string, n *name) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ask := d.Lookup
	if ask == nil {
		ask = net.DefaultResolver.LookupHost
	}
	host, port, _ := net.SplitHostPort(address) // isName has checked it
	ips, err := ask(ctx, host)
	failure, isDNS := errors.AsType[*net.DNSError](err)

	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil || (isDNS && failure.IsNotFound) {
		n.update(ips, port)
	}
	n.running.err = err
	close(n.running.done)
	n.running = nil
}

// update takes a new answer. Known targets keep their order, since nameservers shuffle their answers.
func (n *name) update(ips []string, port string) {
	var answer, targets []string
	for _, ip := range ips {
		answer = append(answer, net.JoinHostPort(ip, port))
	}
	for _, target := range slices.Concat(n.targets, answer) {
		if slices.Contains(answer, target) && !slices.Contains(targets, target) {
			targets = append(targets, target)
		}
	}
	n.targets = targets
}
