// Package impact warns, before a command changes a cluster, of the quorums and the clients that the change would hurt.
// A failure to find that out is a warning too, and never stops the command.
//
// The exported functions fetch the facts and print. The rules, whose names end in Warnings, are pure
// functions from those facts to texts.
package impact
