// Package storage runs the tests of kube-apiserver's storage contract, with kube-apiserver's own code for etcd, against
// three nodes of tidal.
package storage
