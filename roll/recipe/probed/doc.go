// Package probed describes a cluster of another system, such as etcd, as the probes of its recipe
// show it. The fields of its JSON are promised, and the Go names are not.
package probed
