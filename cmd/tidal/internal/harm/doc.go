// Package harm warns, before a command changes a cluster, of the quorums and the clients that the change would hurt.
// A failure to find that out is a warning too, and never stops the command.
package harm
