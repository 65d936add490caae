package rig

import (
	"fmt"
	"io"
	"net"
	"time"
)

// Drip sends a text over and over, a byte a second, until the other side closes the
// connection. It reports whether that took longer than the limit.
func Drip(conn net.Conn, text string, limit time.Duration, err error) (late bool) {
	closed := make(chan struct{})
	go func() { // ends with the connection
		_, _ = io.Copy(io.Discard, conn)
		close(closed)
	}()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	end := time.After(limit)
	for i := 0; err == nil; i++ {
		select {
		case <-closed:
			return false
		case <-end:
			return true
		case <-tick.C:
			_, err = fmt.Fprint(conn, text[i%len(text):i%len(text)+1])
		}
	}
	return false
}
