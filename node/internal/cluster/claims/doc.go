// Package claims decides whether a node must be drained. It orders the claims of operators and
// rolls by epoch, and combines them with the node's own reasons to own no table.
package claims
