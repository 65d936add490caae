// Package datadir checks and locks a node's data directory.
package datadir
