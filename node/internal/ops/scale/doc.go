// Package scale grows and shrinks the cluster: it runs the balancer, and carries out operators'
// requests to remove nodes and to change replica counts.
//
// Every node runs a Controller, which tracks how long members have been down and can answer
// requests. Only the metadata leader's proposes the balancer's commands. Package balance makes
// the decisions, and the owners of the tables move the replicas.
package scale
