// Package lock is `tidal lock`, which runs a command under a lock and stops it if the lock is lost.
package lock
