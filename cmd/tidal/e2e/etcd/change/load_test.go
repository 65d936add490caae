package change_test

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

const (
	writers     = 8
	pause       = 100 * time.Millisecond // between the calls of a writer
	callTimeout = 15 * time.Second
)

// client creates objects, and watches them.
type client interface {
	create(ctx context.Context, name string) error
	// watch starts a watch. follow calls seen for each later change, until the watch ends.
	watch(ctx context.Context) (follow func(seen func(name string)) error, err error)
}

// tally counts calls.
type tally struct {
	total   int
	longest time.Duration
	errors  map[string]int
}

func (c tally) failed() (n int) {
	for _, k := range c.errors {
		n += k
	}
	return n
}

var numbers = regexp.MustCompile(`[0-9]{4,}`)

// textOf returns the text of an error without ports and ids, so that errors of one kind are equal.
func textOf(err error) string {
	if err == nil {
		return ""
	}
	return numbers.ReplaceAllString(fmt.Sprintf("%.200s", err), "N")
}

// load is the writers and the watch of one client.
type load struct {
	name    string
	client  client
	stop    chan struct{}
	writing sync.WaitGroup

	calling sync.RWMutex // shared by the calls in progress
	mu      sync.Mutex
	calls   tally
	created []string // acknowledged
	seen    map[string]int
	ended   error // of the watch
}

func newLoad(name string, c client) *load {
	return &load{name: name, client: c, stop: make(chan struct{}), calls: tally{errors: map[string]int{}}, seen: map[string]int{}}
}

func (l *load) start(ctx context.Context, t *testing.T) {
	t.Helper()
	follow, err := l.client.watch(ctx)
	fleet.Must(t, err)
	go func() {
		err := follow(func(name string) {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.seen[name]++
		})
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ended = fmt.Errorf("it ended: %w", err)
	}()
	for w := range writers {
		l.writing.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				select {
				case <-l.stop:
					return
				case <-time.After(pause):
					l.create(ctx, fmt.Sprintf("w%d-%d", w, i))
				}
			}
		})
	}
}

func (l *load) create(ctx context.Context, name string) {
	l.calling.RLock()
	defer l.calling.RUnlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	began := time.Now()
	err := l.client.create(ctx, name)
	took := time.Since(began)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls.total, l.calls.longest = l.calls.total+1, max(l.calls.longest, took)
	if err != nil {
		l.calls.errors[textOf(err)]++
	} else {
		l.created = append(l.created, name)
	}
}

// cut returns the calls since the last cut. The writers finish their calls first, so that a call that hangs counts
// for the change that made it hang.
func (l *load) cut() tally {
	l.calling.Lock()
	defer l.calling.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	calls := l.calls
	l.calls = tally{errors: map[string]int{}}
	return calls
}

// finish stops the writers, and returns an error unless the watch has seen each acknowledged write once.
func (l *load) finish() error {
	close(l.stop)
	l.writing.Wait()
	err := l.checkWatch()
	for deadline := time.Now().Add(callTimeout); err != nil && time.Now().Before(deadline); err = l.checkWatch() {
		<-time.After(pause)
	}
	return err
}

func (l *load) checkWatch() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended != nil {
		return l.ended
	}
	for _, name := range l.created {
		if l.seen[name] != 1 {
			return fmt.Errorf("it saw %s %d times", name, l.seen[name])
		}
	}
	return nil
}

// goClient makes conditional puts with etcd's Go client, which never repeats a write that it has sent.
type goClient struct{ *clientv3.Client }

const goPrefix = "objects/"

func (c goClient) create(ctx context.Context, name string) error {
	key := goPrefix + name
	resp, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", 0)).Then(clientv3.OpPut(key, strings.Repeat("v", 128))).Commit()
	if err == nil && !resp.Succeeded {
		return errors.New("a new key exists: the write was applied twice")
	}
	return err
}

func (c goClient) watch(ctx context.Context) (func(func(string)) error, error) {
	now, err := c.Get(ctx, goPrefix)
	if err != nil {
		return nil, err
	}
	responses := c.Watch(clientv3.WithRequireLeader(ctx), goPrefix, clientv3.WithPrefix(), clientv3.WithRev(now.Header.Revision+1))
	return func(seen func(string)) error {
		for r := range responses {
			if r.Err() != nil {
				return r.Err()
			}
			for _, e := range r.Events {
				seen(strings.TrimPrefix(string(e.Kv.Key), goPrefix))
			}
		}
		return errors.New("its channel was closed")
	}, nil
}
