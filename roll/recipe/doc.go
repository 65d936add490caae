// Package recipe rolls and monitors clusters of other systems than tidal. A configuration lists
// the nodes, the probes that tell whether a node is ready, and the commands that drain and restart
// it. The cluster has its quorum as long as a configured number of nodes is ready. A roll's journal
// and lock are kept in a file, or in a row of a tidal cluster.
//
// This package is meant for the tidal command. Its exported API keeps working, but is not extended
// for other programs.
package recipe
