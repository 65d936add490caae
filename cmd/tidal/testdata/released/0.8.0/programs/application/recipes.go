package main

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// watchConfig calls apply with the whole configuration, now and after each change.
func watchConfig(ctx context.Context, c *client.Client, apply func(map[string]string)) error {
	for {
		if err := followConfig(ctx, c, apply); api.CodeOf(err) != api.CodeCompacted {
			return err
		}
	}
}

func followConfig(ctx context.Context, c *client.Client, apply func(map[string]string)) error {
	at, err := c.CurrentVersion(ctx, "app")
	if err != nil {
		return err
	}
	config := map[string]string{}
	for row, err := range c.Rows(ctx, "app", client.ScanOptions{Prefix: "config/", At: at}) {
		if err != nil {
			return err
		}
		config[row.Key] = string(row.Value)
	}
	apply(config)
	for revision, err := range c.Watch(ctx, "app", client.WatchOptions{Prefix: "config/", After: at}) {
		if err != nil {
			return err
		}
		for _, change := range revision.Changes {
			if change.Deleted {
				delete(config, change.Key)
			} else {
				config[change.Key] = string(change.Value)
			}
		}
		if len(revision.Changes) > 0 {
			apply(config)
		}
	}
	return nil
}

// lead waits until this process is the leader, and stays it until ctx ends or the leadership is lost.
func lead(ctx context.Context, c *client.Client, name string) error {
	lock, err := c.Lock(ctx, "app", "leader", client.LockOptions{Value: []byte(name)})
	if err != nil {
		return err
	}
	defer func() { _ = lock.Unlock(ctx) }() // if that fails, the lock expires
	leading, cancel := lock.Context(ctx)
	defer cancel()
	// Only the current leader can make this write.
	planned, err := c.Txn(leading, "app", api.Txn{
		If:   []api.Condition{lock.Held()},
		Then: []api.Operation{{Key: "schedule", Value: []byte("planned by " + name)}},
	}, client.BatchOptions{})
	if err != nil {
		return err
	}
	if !planned.Succeeded {
		return errors.New("the leadership is lost")
	}
	<-leading.Done()
	return context.Cause(leading)
}

// register keeps a row for as long as this process runs, and stores one that expires by itself.
func register(ctx context.Context, c *client.Client, name string) error {
	if _, err := c.Put(ctx, "app", "logins/"+name, []byte("token"), client.WriteOptions{TTL: 30 * time.Minute}); err != nil {
		return err
	}
	session, err := c.NewSession(ctx, "app", 10*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // if that fails, the lease expires
	if _, err = c.Put(ctx, "app", "members/"+name, []byte("up"), client.WriteOptions{Lease: session.Lease()}); err != nil {
		return err
	}
	alive, cancel := session.Context(ctx)
	defer cancel()
	<-alive.Done()
	return context.Cause(alive)
}

// work does the jobs of the queue until ctx ends or its session is lost.
func work(ctx context.Context, c *client.Client, do func(job []byte) []byte) error {
	session, err := c.NewSession(ctx, "app", 10*time.Second)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // if that fails, the lease expires
	alive, cancel := session.Context(ctx)
	defer cancel()
	for err == nil {
		var queue api.TxnResult
		queue, err = c.Txn(alive, "app", api.Txn{Then: []api.Operation{{Prefix: "queue/jobs/", Get: true}}}, client.BatchOptions{})
		for i := 0; err == nil && i < len(queue.Results[0].Rows); i++ {
			err = tryJob(alive, c, session.Lease(), queue.Results[0].Rows[i], do)
		}
		if err == nil {
			err = awaitChange(alive, c, queue.Version)
		}
	}
	return cmp.Or(context.Cause(alive), err)
}

func tryJob(ctx context.Context, c *client.Client, lease api.LeaseID, job api.HistoryRow, do func([]byte) []byte) error {
	id := strings.TrimPrefix(job.Key, "queue/jobs/")
	claim := "queue/claims/" + id
	claimed, err := c.Txn(ctx, "app", api.Txn{
		If:   []api.Condition{{Key: job.Key, Version: job.Version}, {Key: claim, Exists: new(false)}},
		Then: []api.Operation{{Key: claim, Lease: lease}},
	}, client.BatchOptions{})
	if err != nil || !claimed.Succeeded {
		return err
	}
	_, err = c.Txn(ctx, "app", api.Txn{
		If:   []api.Condition{{Key: claim, Version: claimed.Version}},
		Then: []api.Operation{{Key: job.Key, Delete: true}, {Key: claim, Delete: true}, {Key: "results/" + id, Value: do(job.Value)}},
	}, client.BatchOptions{})
	return err
}

func awaitChange(ctx context.Context, c *client.Client, after api.Version) error {
	for revision, err := range c.Watch(ctx, "app", client.WatchOptions{Prefix: "queue/", After: after}) {
		if api.CodeOf(err) == api.CodeCompacted {
			break
		}
		if err != nil || len(revision.Changes) > 0 {
			return err
		}
	}
	return nil
}
