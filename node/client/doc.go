// Package client is the Go client for tidal's HTTP API.
//
// It tries the endpoints in turn, and retries a request only if that is safe. Writes carry an Idempotency-Key, so a
// retried write is applied once. With Options.Streams, row requests use multiplexed streams to the table's owner.
//
// A history table also has Client.Watch, Client.Txn, rows that expire, Client.NewSession and Client.Lock. On another
// table they fail with api.CodeNoHistory.
//
// It is for applications and tools.
package client
