// Package bootstrap makes a node with an empty disk a member: it founds a cluster with the listed
// members, or joins a running one. It keeps an outdated member list from founding a second cluster.
package bootstrap
