// Package fleet runs clusters of tidal and of etcd on loopback for a test, with package harness, and changes them alike.
//
// TIDAL_BIN names tidal's binary, and TIDAL_INTEROP the folder with etcd, etcdctl and kube-apiserver. A test that fails
// keeps its folder, with the log of each process.
package fleet
