// Package quorum decides whether a raft group keeps taking writes when some nodes stop.
//
// It is the one rule behind the question "may this node stop now?". The checks of a roll apply it
// for the commands, and the metadata leader applies it when a node asks to stop. The callers
// collect the facts, so the rule itself needs no network and no clock.
package quorum
