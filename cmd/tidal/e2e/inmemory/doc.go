// Package inmemory gives a test a real node whose disk and port are in memory, so that it runs in virtual time.
package inmemory
