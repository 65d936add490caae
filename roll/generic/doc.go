// Package generic rolls and surveys a cluster that is not tidal. Its nodes are listed in the
// configuration, probes report readiness, command templates drain and restart, and the quorum
// is a number of nodes. The journal and its lock are a file, or a row in a tidal cluster.
//
// It is for the tidal command. Its names keep working, but it gets no new ones for other programs.
package generic
