// Package tui implements tidal top, the terminal dashboard of a cluster.
//
// A feed polls the nodes concurrently and keeps their latest responses in a Picture. The model
// handles keys and updates the viewState, which a renderer turns into lines a few times per second.
// The model and the renderer do no I/O themselves, so tests can check every screen. Stale data is
// marked as stale, and the program keeps running when the cluster is unreachable.
//
// This package is meant for the tidal command. Its exported API stays compatible, but is not
// extended for other programs.
package tui
