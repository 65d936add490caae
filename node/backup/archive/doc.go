// Package archive copies a cluster into a bucket continuously, and reads the tables back as they
// were at an earlier moment. docs/reference/backups.md specifies the format, and DESIGN.md explains
// the design.
//
// An archive consists of runs. A run has a base, which is an ordinary backup, and then segments
// with the changes of the tables. One process writes a run, and no object is ever replaced.
package archive
