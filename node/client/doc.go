// Package client is the Go client for tidal's HTTP API.
//
// An ordinary application creates one Client, shares it between its goroutines, and sets these
// options:
//
//	c, err := client.New(client.Options{
//		Credentials: "/var/lib/app/tidal", // the folder that `tidal certs enrol` has filled
//		Follow:      true,                 // use every member, and prefer a ready one
//		Streams:     true,                 // send rows straight to their table's owner
//	})
//
// With certificates of your own, set Endpoints and TLS in place of Credentials. Behind a load
// balancer, name it in Endpoints. The other options are for tools and benchmarks.
//
// The client tries the endpoints in turn, and retries a request only if that is safe. Writes carry
// an Idempotency-Key, so a retried write is applied once. With Options.Streams, row requests use
// multiplexed streams to the table's owner.
//
// A history table also has Client.Watch, Client.Txn, rows that expire, Client.NewSession and
// Client.Lock. On another table they fail with api.CodeNoHistory.
package client
