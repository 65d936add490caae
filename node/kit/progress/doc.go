// Package progress provides time limits that measure silence instead of duration.
//
// A caller that wants to notice a dead node within a second, but must not fail a large answer on a
// slow link, uses WithTimeout in place of context.WithTimeout. The code that moves the bytes calls
// Note, and so restarts every such limit above it. Ordinary deadlines are not affected.
package progress
