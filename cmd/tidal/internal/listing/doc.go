// Package listing describes tables, nodes, moves and the effects of settings on backups, for the commands that print them.
package listing
