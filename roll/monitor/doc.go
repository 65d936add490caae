// Package monitor opens a cluster of another system, such as etcd, from its recipe in the operator's
// file. It also turns the answers of the recipe's probes into the findings of status, check and top.
package monitor
