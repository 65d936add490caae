// Package archive copies a cluster into a bucket continuously, and reads its tables of an earlier
// moment back from there. docs/reference/data.md specifies the format, and DESIGN.md has the
// reasons.
//
// An archive consists of runs. A run has a base, which is an ordinary backup, and then segments
// with the changes of the tables. One process writes a run, and no object is ever replaced.
package archive
