// Package rolls implements `tidal roll`, and the rolls that `tidal top` starts. Package roll
// runs a roll; this package reads the flags, opens the cluster and prints the progress.
package rolls
