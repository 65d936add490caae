// Package monitor observes a cluster for status, check and top, and judges what it sees. It asks the nodes of a tidal
// cluster, and runs the probes of the recipe for another system, such as etcd.
package monitor
