// Package nodes implements `tidal node`, which lists, adds, drains, restarts, replaces and removes nodes.
package nodes
