// Package backup implements `tidal backup`. The packages at and below tidal/node/backup do the work; this package reads
// the flags, prints the results, and writes the hints that repeat the command line.
package backup
