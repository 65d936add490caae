// Package change takes tidal and then etcd through planned changes under clients that never retry: etcd's Go client
// and kube-apiserver. It prints their errors and their longest calls side by side, and judges only tidal. It also moves
// a kube-apiserver between both, and takes one to the size limit of its table.
package change
