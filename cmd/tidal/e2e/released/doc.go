// Package released records what a release leaves on disks, and tests that the records of every release still open: data,
// archives, backups, recipes, certificates, and rolls and deliveries that have paused.
package released
