// Package contexts is `tidal context`: it lists and edits the contexts in the operator's file.
package contexts
