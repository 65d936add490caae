// Package operate plans, begins, resumes and ends the rolls of a cluster.
//
// Package tidal/roll takes the nodes of one plan through their steps. This package does everything
// around that: it opens the cluster and its journal, merges the operator's request with the defaults,
// locks the other clusters on shared machines, and plans rollbacks. `tidal roll`, `tidal top` and
// `tidal certs` all use it, so it knows no flags, and leaves the printing to a Display.
package operate
