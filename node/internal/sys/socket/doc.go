// Package socket reads and writes TCP connections without involving Go's scheduler.
//
// Package net announces each system call to the scheduler, which passes the processor to another thread if the call takes
// more than 20 µs. A socket call never blocks, but often takes that long, because it also runs the network stack. The
// wake-ups of threads then cost more than the request.
package socket
