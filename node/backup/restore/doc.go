// Package restore puts a saved cluster back: the tables of a chain of backups or of an archive, the clients' grants, and the
// registry of certificates. It also rehearses a restore, and continues one that was interrupted.
package restore
