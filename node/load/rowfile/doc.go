// Package rowfile converts files into the lines of a batch: JSON arrays, pages and objects, the dumps of Consul and etcd,
// and CSV, also in gzip. It refuses a file that could be read in two ways.
package rowfile
