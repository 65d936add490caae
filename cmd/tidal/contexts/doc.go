// Package contexts is `tidal context`: it lists and edits the contexts in the operator's file.
//
// It may import cmd/tidal/shell.
package contexts
