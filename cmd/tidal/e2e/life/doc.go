// Package life tests certificates over a cluster's whole life. Each seed draws a sequence of the manual's procedures and
// of accidents, and runs it with real nodes and the real commands, in one process and in virtual time. A step is refused
// before any change, or else the cluster is whole afterwards and two lifetimes later. `make soak` runs 200 seeds.
package life
