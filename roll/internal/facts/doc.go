// Package facts describes what a node has, so that a roll can compare the node before its stop with the node after its
// return. A node is back only when it has lost nothing, and has the settings that it had.
//
// The profiles of package system and the machines of package machine name the facts. This package has the comparison,
// which is the same for all of them. It knows nothing of journals or clusters.
package facts
