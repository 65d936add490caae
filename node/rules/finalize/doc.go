// Package finalize decides whether a node would start again at a higher feature level. A node
// applies the rule before it raises the level, and the command does so for releases that do not.
package finalize
