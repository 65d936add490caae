// Package limited reads files that a user names, up to a limit, so that a wrong path cannot exhaust memory.
//
// It may import only the standard library.
package limited
