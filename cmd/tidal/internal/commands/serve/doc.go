// Package serve implements the commands that work on a node's own machine: serve, config and debug.
// It also does the work that concerns the node's process: it handles signals, notifies systemd,
// manages the binaries, and restarts the node in place with exec.
package serve
