// Package robust sends the traffic of etcd's robustness tests to tidal while its nodes are rolled and killed, and checks
// the history with etcd's validator.
//
// etcd's own tests take the order of writes from its write-ahead log. Here it comes from a watch on all keys, so a fault
// that all watches and reads share shows only in the check of linearizability.
package robust
