package lock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
)

// quietWait is the time after which a waiting command says why it waits.
const quietWait = time.Second

// contender is one attempt to run a command under a lock.
type contender struct {
	*app

	cl          *client.Client
	table, name string
	argv        []string
	options     client.LockOptions
	maxWait     time.Duration // 0: no limit
}

// contend connects to the cluster. The caller closes the client.
func (a *app) contend(c *cli.Context) (*contender, error) {
	cl, err := a.ConnectForLong(c) // without a note: cron mails whatever a job prints
	args := c.Args().Slice()
	return &contender{
		app: a, cl: cl, table: args[0], name: args[1], argv: args[2:], maxWait: console.Duration(c, "max-wait"),
		options: client.LockOptions{TTL: console.Duration(c, "ttl"), NoWait: c.Bool("no-wait"), Value: []byte(holderOf(c))},
	}, err
}

// acquire waits for the lock.
func (k *contender) acquire(ctx context.Context) (*client.Lock, error) {
	if k.maxWait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, k.maxWait)
		defer cancel()
	}
	waiting, done := context.WithCancel(ctx)
	var explaining sync.WaitGroup
	explaining.Go(func() { k.explainWait(waiting) })
	l, err := k.cl.Lock(ctx, k.table, k.name, k.options)
	done()
	explaining.Wait()
	switch {
	case err == nil:
		return l, nil
	case errors.Is(err, client.ErrLocked):
		err = fault.WithCode(fault.Locked, err)
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil && !errors.Is(err, client.ErrUnreachable):
		err = fault.WithCode(fault.Locked, fault.WithHint(fmt.Errorf("it is still held after %s", k.maxWait), "`tidal leases locks "+k.table+"` shows its holder"))
	}
	return nil, fmt.Errorf("lock %s of table %s: %w", k.name, k.table, err)
}

// explainWait names a row that blocks the lock. On a terminal it also announces an ordinary wait.
func (k *contender) explainWait(ctx context.Context) {
	if !sleep.For(ctx, quietWait) {
		return
	}
	if console.IsTerminal(k.Stderr) {
		k.Notef("waiting for lock %s; `tidal leases locks %s` shows its holder", k.name, k.table)
	}
	first, err := k.cl.Txn(ctx, k.table, api.Txn{Then: []api.Operation{{Prefix: k.name + "/", Get: true, KeysOnly: true, Limit: api.MaxRows}}}, client.BatchOptions{})
	if err != nil || len(first.Results) == 0 {
		return // the wait reports what matters
	}
	if row, blocked := oldestStranger(k.name, first.Results[0].Rows); blocked {
		k.Notef("warning: the row %s blocks lock %s until it is deleted: a lock owns all keys that begin with its name and a slash", row.Key, k.name)
	}
}

// oldestStranger returns the oldest of a lock's rows that is no contender.
func oldestStranger(name string, rows []api.HistoryRow) (oldest api.HistoryRow, found bool) {
	for _, row := range rows {
		if !row.Contends(name) && (!found || row.Created.Index < oldest.Created.Index) {
			oldest = row
			found = true
		}
	}
	return oldest, found
}

// command returns the user's command for the holder of a lock.
func (k *contender) command(l *client.Lock) *exec.Cmd {
	cmd := exec.Command(k.argv[0], k.argv[1:]...) //nolint:gosec,noctx // the user's own command; the caller stops it
	if errors.Is(cmd.Err, exec.ErrDot) {          // the user's PATH says so
		cmd.Err = nil
	}
	cmd.Stdin = k.Stdin
	cmd.Stdout = k.Stdout
	cmd.Stderr = k.Stderr
	cmd.Env = append(os.Environ(), "TIDAL_LOCK_TOKEN="+strconv.FormatUint(l.Token(), 10))
	return cmd
}

func (k *contender) release(ctx context.Context, l *client.Lock) {
	if err := l.Unlock(ctx); err != nil {
		k.Notef("warning: lock %s stays held until its lease expires: %v", k.name, err)
	}
}

// lost returns the error for a lock that has ended under its command. outcome says what has become of the command.
func (k *contender) lost(outcome string, cause error) error {
	return fault.WithCode(fault.Aborted, fmt.Errorf("lock %s of table %s is lost, and %s: %w", k.name, k.table, outcome, cause))
}

// exitWith returns the error that ends tidal with a code, and without a message.
func exitWith(code int) error {
	if code == 0 {
		return nil
	}
	return fault.WithCode(fault.Code(code), console.ErrReported)
}
