// Package roll restarts the nodes of a cluster one after another. For each node it checks that every quorum survives,
// drains the node, restarts it, and waits until it has caught up. It keeps watching the nodes that it has finished.
//
// The Runner takes the nodes of a plan through these steps. It reaches the cluster through the interface System, and
// records each step in a Journal before taking it, so that another process can resume the roll. On a problem the runner
// pauses: it never forces a step or goes on to another node.
//
// Package checks decides whether nodes may stop, package plans makes the plan, and package reports sums up the result.
// Package operate makes a Runner for the commands. DESIGN.md says where a new check or a new step belongs.
package roll
