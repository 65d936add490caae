// Package harness starts real processes on loopback, for the process tests, the etcd checks and the comparison.
//
// It has what these share: ports, processes and their use of resources, certificates, the command lines of tidal and of
// etcd, and waiting. It returns errors, because the comparison is no test. It knows tidal only from the outside, as the
// manual describes it.
package harness
