// Package dialer connects to nodes by name, also if a nameserver is silent or some of a name's
// addresses are dead. It also names the failures of a connection that callers must tell apart.
package dialer
