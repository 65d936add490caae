// Package store implements roll.System for a cluster of tidal's own nodes, and sends them new binaries.
package store
