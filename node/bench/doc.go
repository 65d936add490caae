// Package bench puts load on a cluster, measures its rates and latencies, and verifies that no acknowledged write is lost.
package bench
