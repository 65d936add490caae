// Package roll implements `tidal roll`, and the rolls that `tidal top` starts. Package tidal/roll
// runs a roll; this package reads the flags, opens the cluster and prints the progress.
package roll
