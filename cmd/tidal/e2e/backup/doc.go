// Package backup tests backups, the archive, undo, recovery and the drills of the manual with real processes.
package backup
