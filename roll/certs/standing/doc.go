// Package standing compares a directory of certificates with what its cluster really uses, and tells the operator which
// steps remain. It never changes a cluster.
package standing
