// Package limited reads files that a user names, up to a limit, so that a wrong path cannot exhaust memory.
package limited
