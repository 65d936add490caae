// Package crashes counts the runs of a node that ended although nobody had asked them to stop.
//
// A node keeps a file in its data directory while it runs, and deletes it in a graceful stop. A
// start that finds the file therefore follows a crash. The file also carries the earlier crashes
// from run to run, so a graceful restart, such as that of a rollback, resets the count.
package crashes
