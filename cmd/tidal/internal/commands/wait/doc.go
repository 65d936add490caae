// Package wait implements `tidal wait`, which waits until nodes are ready or have caught up.
package wait
