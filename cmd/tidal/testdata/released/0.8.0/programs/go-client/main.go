package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/client"
)

func main() {
	credentials := flag.String("credentials", "", "folder that `tidal certs enrol` has filled")
	certs := flag.String("certs", "", "instead, a folder with copies of tls.crt, tls.key and bundle.crt")
	endpoints := flag.String("endpoints", "", "URLs of nodes, with commas; an enrolled folder has them")
	flag.Parse()
	// With Streams, rows use one connection per node and go directly to their table's owner.
	o := client.Options{Credentials: *credentials, Streams: true}
	if *endpoints != "" {
		o.Endpoints = strings.Split(*endpoints, ",")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, o, *certs)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "go-client:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o client.Options, certs string) (err error) {
	if o.TLS, err = loadTLS(certs); err != nil {
		return err
	}
	// A Client is safe for concurrent use: create one and reuse it.
	c, err := client.New(o)
	if err != nil {
		return err
	}
	defer c.Close()
	if err = writeMany(ctx, c); err != nil {
		return err
	}
	n, err := increment(ctx, c)
	if err != nil {
		return err
	}
	fmt.Println("1,000 rows are written, and this program was run", n, "times")
	return nil
}

// loadTLS reads a client's files once, so the program must restart when they are replaced.
func loadTLS(dir string) (*tls.Config, error) {
	if dir == "" {
		return nil, nil // an enrolled folder, or a plaintext cluster
	}
	pem, err := os.ReadFile(dir + "/bundle.crt")
	if err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, Certificates: []tls.Certificate{pair}}, nil
}

// writeMany writes rows concurrently, so that they share round trips and disk syncs.
func writeMany(ctx context.Context, c *client.Client) error {
	var wg sync.WaitGroup
	errs := make(chan error, 1000)
	for i := range 1000 {
		wg.Go(func() {
			_, err := c.Put(ctx, "invoices", "row-"+strconv.Itoa(i), []byte("some value"), client.WriteOptions{})
			errs <- err
		})
	}
	wg.Wait()
	close(errs)
	for err := range errs {
		if err != nil {
			return explain(err)
		}
	}
	return nil
}

// increment adds one to a counter with a compare-and-swap loop.
func increment(ctx context.Context, c *client.Client) (n int, err error) {
	for {
		row, err := c.Get(ctx, "invoices", "counter", client.ReadOptions{})
		o := client.WriteOptions{IfMatch: []api.Version{row.Version}}
		switch {
		case api.CodeOf(err) == api.CodeRowNotFound:
			n, o = 0, client.WriteOptions{IfAbsent: true}
		case err != nil:
			return 0, explain(err)
		default:
			if n, err = strconv.Atoi(string(row.Value)); err != nil {
				return 0, fmt.Errorf("the counter: %w", err)
			}
		}
		_, err = c.Put(ctx, "invoices", "counter", []byte(strconv.Itoa(n+1)), o)
		if api.CodeOf(err) != api.CodePreconditionFailed { // otherwise another client won the race: retry
			return n + 1, explain(err)
		}
	}
}

// explain adds the request's outcome to an error. The client has already made all safe retries.
func explain(err error) error {
	var e *api.Error
	switch {
	case err == nil:
		return nil
	case errors.Is(err, client.ErrUnreachable):
		return fmt.Errorf("no node could be reached, and nothing was done: %w", err)
	case !errors.As(err, &e):
		return err
	case e.Outcome() == api.OutcomeNone:
		return fmt.Errorf("nothing was done, and it may be tried again later: %w", err)
	case e.Outcome() == api.OutcomeUnknown:
		return fmt.Errorf("the outcome is unknown: read the row, or send it again with the same WriteOptions.Key: %w", err)
	}
	return fmt.Errorf("the error is final, and a retry will not help: %w", err)
}
