// Package process measures and budgets the resources of a node's process: open files, memory and processor time.
package process
