// Package recovery turns the surviving disks of a cluster that lost its majority into the
// first node of a new cluster.
//
// The survivors are only read. An ordinary node founds the new cluster in a subdirectory,
// reachable only within the process, and the rows are restored into it as from a
// backup. The databases are exchanged once the new one is complete, and the old one is kept.
//
// It is for the tidal command. Its names keep working, but it gets no new ones for other programs.
package recovery
