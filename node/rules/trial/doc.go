// Package trial defines what a roll, a node and the node's process tell each other about a binary
// on trial. Such a binary runs while the old one stays at the node's path, so that a supervisor
// starts the old one after a crash.
//
// A roll sends no messages for this. Each node reads what concerns it from the roll's journal;
// docs/design/decisions/0028-a-new-binary-runs-on-trial.md gives the reasons.
package trial
