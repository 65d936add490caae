// Package view describes tables, nodes and moves for the commands that print them.
package view
