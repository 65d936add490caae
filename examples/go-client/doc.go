// Command go-client shows how to use tidal from Go. It connects with a client certificate, creates a table, writes and
// reads rows over streams, does a compare-and-swap, and classifies errors by outcome.
//
//	go run ./examples/go-client -certs dev/certs -endpoints https://127.0.0.1:8433,https://127.0.0.1:8434
//
// with the addresses that `tidal dev` prints.
package main
