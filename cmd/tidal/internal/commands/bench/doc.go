// Package bench implements `tidal bench`, which measures the rates and latencies of a cluster.
package bench
