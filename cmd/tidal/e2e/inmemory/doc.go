// Package inmemory gives a test a real node or an HTTP server in memory, so that it runs in virtual time.
package inmemory
