// Command tidal is the node of a replicated table store, and the operator's tools for it.
//
// This package parses the command line, assembles the commands of the packages below it, and
// turns an error into an exit code. Only main.go exits. Tests that run whole command lines
// are here too.
package main
