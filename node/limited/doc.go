// Package limited reads files that a user names, up to a limit, so that a wrong path cannot exhaust memory.
//
// It is for the tidal command. Its names keep working, but it gets no new ones for other programs.
package limited
