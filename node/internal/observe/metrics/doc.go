// Package metrics defines a node's Prometheus metrics, and serves them on a port of their own. docs/reference/monitoring.md
// lists them; a test of package node compares the two.
package metrics
