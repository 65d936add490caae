// Package etcd is a module of tests that judge tidal's etcd API from outside, with real processes. It is a module
// of its own so that etcd's and Kubernetes' dependencies stay out of tidal's.
//
// `make verify PART=etcd` runs them. Each subject is a folder:
//
//   - storage runs kube-apiserver's storage tests.
//   - differ compares the responses to random requests with etcd's.
//   - robust checks histories with etcd's robustness validator while nodes are rolled and killed.
//   - change counts the errors of clients that never retry during planned changes, for tidal and for etcd.
//     It also moves a kube-apiserver from etcd to tidal and back.
//   - etcdctl, patroni and libraries run those programs, and the clients for Python and Node.js.
package etcd
