// Package health judges whether an archive can be relied on, and serves the metrics of a running archiver.
package health
