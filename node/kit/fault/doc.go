// Package fault gives an error the exit code with which it ends a command, and a hint that tells the user how to go on.
// Only the command prints them, so any package can attach them.
package fault
