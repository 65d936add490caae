// Package rafthost runs the raft groups of a node: many groups, one loop, one
// disk write a pass.
//
// Stepper is the single-threaded core: its methods queue input, and Pass processes it in the order
// described in DESIGN.md. Host drives a Stepper in production; the simulator drives it from one event
// loop. The package knows replicas and entries, but not tables.
package rafthost
