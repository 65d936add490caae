// Package serve implements the commands that work on a node's own machine: serve, config and
// debug. It connects the node to its process: signals, systemd, binaries, the restart by exec.
package serve
