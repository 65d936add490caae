// Package liveness is the failure detector. It derives the state of peers from their connections and heartbeats.
//
// A wrong verdict costs an election at most, never data.
package liveness
