// Package backup implements `tidal backup`. Package tidal/node/backup reads and writes backups; this package reads
// the flags, opens the files and prints the results.
package backup
