// Package dump converts the files of other programs into the lines of a batch: the dumps of Consul and etcd, and CSV.
// It refuses a file that could be read in two ways.
package dump
