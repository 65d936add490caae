// Package tui implements tidal top, the terminal dashboard of a cluster.
//
// A feed polls the nodes concurrently and keeps their latest responses in a Picture. The model
// handles keys and updates the viewState, which a renderer turns into lines a few times per second.
// Neither does any I/O, so tests can check every screen. Stale data is marked as stale, and the
// program keeps running when the cluster is unreachable.
//
// It is for the tidal command. Its names keep working, but it gets no new ones for other programs.
package tui
