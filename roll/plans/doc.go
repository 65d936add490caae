// Package plans holds the options of a roll, and makes its plan from a view of the cluster: the order of the nodes, the
// sets that stop together, and the results of their checks. It contacts no node.
//
// The journal and the operator's files store plans as JSON, so a released field never changes.
package plans
