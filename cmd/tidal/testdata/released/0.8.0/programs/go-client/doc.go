// Command go-client shows how to use tidal from Go. It connects with a client certificate, writes and reads rows over
// streams, does a compare-and-swap, and classifies errors by outcome.
//
// It needs the table invoices and the folder billing of docs/develop/connect.md. With an enrolled folder:
//
//	go run ./examples/go-client -credentials billing
//
// With a copied one:
//
//	go run ./examples/go-client -certs billing -endpoints https://127.0.0.1:8433,https://127.0.0.1:8434
package main
