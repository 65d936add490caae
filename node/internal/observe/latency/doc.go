// Package latency measures the two things that every write waits for: the syncs of the disk, and the round trips to peers.
package latency
