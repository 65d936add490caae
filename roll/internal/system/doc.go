// Package system defines what a built-in profile tells a roll about another system, such as etcd.
//
// Each system has a package below this one, with the same four parts: it observes the cluster into a
// snapshot, decides from that snapshot in pure functions, hands over the leadership, and acts as the
// canary. The DESIGN.md of each package lists the system's hazards, and the rule for each.
package system
