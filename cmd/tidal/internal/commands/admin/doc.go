// Package admin implements the commands that observe and administer a cluster: status, top,
// check, wait, tables, node and cluster.
package admin
