package socket

import "net"

// Counts are the bytes that a connection has carried so far.
type Counts struct {
	Received int64
	Sent     int64
}

// CountsOf returns the counts of a connection from Direct, also through wrappers that have an
// Unwrap method. The counts of any other connection are zero.
func CountsOf(c net.Conn) Counts {
	switch c := c.(type) {
	case *conn:
		return Counts{Received: c.in.bytes.Load(), Sent: c.out.bytes.Load()}
	case interface{ Unwrap() net.Conn }:
		return CountsOf(c.Unwrap())
	}
	return Counts{}
}
