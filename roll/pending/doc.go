// Package pending describes what the restart of a node would load although its process does not run with it yet. It
// has the words in which plans, refusals and the status tell that, and holds only names, because values may be secret.
package pending
