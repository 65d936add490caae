// Package dialer connects to nodes by name, also if a nameserver is silent or some of a name's
// addresses are dead.
package dialer
