// Package health reports the state of one node: its probes, the reasons that it is not ready, and its local status.
package health
