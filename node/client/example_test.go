package client_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// A program with an enrolled folder sets Credentials instead, which also has the nodes' addresses.
func ExampleNew() {
	c, err := client.New(client.Options{Endpoints: []string{nodeURL()}})
	check(err)
	defer c.Close()
	_, created, err := c.PutTable(context.Background(), "invoices", api.TableSettings{History: "1h"})
	check(err)
	fmt.Println("the table is new:", created)
	// Output: the table is new: true
}

func ExampleClient_Get() {
	ctx := context.Background()
	c, done := connect("books")
	defer done()

	_, err := c.Put(ctx, "books", "moby-dick", []byte("Call me Ishmael."), client.WriteOptions{})
	check(err)
	row, err := c.Get(ctx, "books", "moby-dick", client.ReadOptions{})
	check(err)
	fmt.Printf("%s\n", row.Value)

	_, err = c.Get(ctx, "books", "emma", client.ReadOptions{})
	fmt.Println("emma is missing:", api.CodeOf(err) == api.CodeRowNotFound)
	// Output:
	// Call me Ishmael.
	// emma is missing: true
}

// Rows come in the order of their keys, and the client fetches one page after another.
func ExampleClient_Rows() {
	ctx := context.Background()
	c, done := connect("books")
	defer done()

	for _, key := range []string{"melville/moby-dick", "austen/persuasion", "austen/emma"} {
		_, err := c.Put(ctx, "books", key, []byte("in stock"), client.WriteOptions{})
		check(err)
	}
	for row, err := range c.Rows(ctx, "books", client.ScanOptions{Prefix: "austen/"}) {
		check(err)
		fmt.Printf("%s is %s\n", row.Key, row.Value)
	}
	// Output:
	// austen/emma is in stock
	// austen/persuasion is in stock
}

// A write can require that its row is absent, or still has the version that the writer has seen.
func ExampleClient_Put() {
	ctx := context.Background()
	c, done := connect("books")
	defer done()

	first, err := c.Put(ctx, "books", "moby-dick", []byte("Call me Ishmael."), client.WriteOptions{IfAbsent: true})
	check(err)
	// Of two writes that require the same version, the second fails.
	for range 2 {
		_, err = c.Put(ctx, "books", "moby-dick", []byte("Some years ago."), client.WriteOptions{IfMatch: []api.Version{first}})
		fmt.Println(api.CodeOf(err) == api.CodePreconditionFailed)
	}
	// Output:
	// false
	// true
}

// A scan at a version and a watch after it see every row and every change once.
func ExampleClient_Watch() {
	ctx := context.Background()
	c, done := connect("config")
	defer done()

	_, err := c.Put(ctx, "config", "color", []byte("red"), client.WriteOptions{})
	check(err)
	at, err := c.CurrentVersion(ctx, "config")
	check(err)
	_, err = c.Put(ctx, "config", "color", []byte("blue"), client.WriteOptions{})
	check(err)

	for row, err := range c.Rows(ctx, "config", client.ScanOptions{At: at}) {
		check(err)
		fmt.Printf("%s is %s\n", row.Key, row.Value)
	}
	for revision, err := range c.Watch(ctx, "config", client.WatchOptions{After: at}) {
		check(err)
		for _, change := range revision.Changes {
			fmt.Printf("%s becomes %s\n", change.Key, change.Value)
			return
		}
	}
	// Output:
	// color is red
	// color becomes blue
}

func ExampleClient_Txn() {
	ctx := context.Background()
	c, done := connect("users")
	defer done()

	for _, user := range []string{"ada", "bob"} {
		result, err := c.Txn(ctx, "users", api.Txn{
			If: []api.Condition{{Key: "mail/a@example.com", Exists: new(false)}},
			Then: []api.Operation{
				{Key: "mail/a@example.com", Value: []byte(user)},
				{Key: "user/" + user, Value: []byte("a@example.com")},
			},
			Else: []api.Operation{{Key: "mail/a@example.com", Get: true}},
		}, client.BatchOptions{})
		check(err)
		if result.Succeeded {
			fmt.Println(user, "is registered")
		} else {
			fmt.Printf("the address belongs to %s\n", result.Results[0].Rows[0].Value)
		}
	}
	// Output:
	// ada is registered
	// the address belongs to ada
}

func ExampleClient_NewSession() {
	ctx := context.Background()
	c, done := connect("services")
	defer done()

	s, err := c.NewSession(ctx, "services", 10*time.Second)
	check(err)
	_, err = c.Put(ctx, "services", "web/1", []byte("10.0.0.1:80"), client.WriteOptions{Lease: s.Lease()})
	check(err)
	fmt.Println(c.Count(ctx, "services", client.ScanOptions{Prefix: "web/"}))
	check(s.Close(ctx)) // after a crash, the row goes 10 s later
	fmt.Println(c.Count(ctx, "services", client.ScanOptions{Prefix: "web/"}))
	// Output:
	// 1 <nil>
	// 0 <nil>
}

func ExampleClient_Lock() {
	ctx := context.Background()
	c, done := connect("jobs")
	defer done()

	lock, err := c.Lock(ctx, "jobs", "nightly", client.LockOptions{})
	check(err)
	defer lock.Unlock(ctx)
	held, cancel := lock.Context(ctx) // ends if the lock is lost
	defer cancel()

	_, err = c.Lock(ctx, "jobs", "nightly", client.LockOptions{NoWait: true})
	fmt.Println("a second contender is refused:", errors.Is(err, client.ErrLocked))

	// The condition stops a holder that has stalled and lost the lock without noticing.
	result, err := c.Txn(held, "jobs", api.Txn{
		If:   []api.Condition{lock.Held()},
		Then: []api.Operation{{Key: "report", Value: []byte("done")}},
	}, client.BatchOptions{})
	check(err)
	fmt.Println("written under the lock:", result.Succeeded)
	// Output:
	// a second contender is refused: true
	// written under the lock: true
}

func ExampleClient_Leaders() {
	ctx := context.Background()
	c, done := connect("cluster")
	defer done()

	lock, err := c.Lock(ctx, "cluster", "leader", client.LockOptions{Value: []byte("10.0.0.1:80")})
	check(err)
	for leader, err := range c.Leaders(ctx, "cluster", "leader") {
		check(err)
		if leader.Key == "" {
			fmt.Println("nobody leads")
			break
		}
		fmt.Printf("%s leads\n", leader.Value)
		check(lock.Unlock(ctx))
	}
	// Output:
	// 10.0.0.1:80 leads
	// nobody leads
}
