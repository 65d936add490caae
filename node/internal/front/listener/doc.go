// Package listener accepts the connections of a node's port. The socket can outlive the process, for a restart in
// place, and TLS handshakes take turns, so that many of them do not delay heartbeats.
package listener
