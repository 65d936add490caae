// Package contexts reads and edits the operator's file, which names the clusters that a user works with. It selects one of
// them as the target of a command, connects to it, and advises when that fails.
package contexts
