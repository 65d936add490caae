// Package drain takes the claim with which a node of tidal hands its tables over, waits until the node may stop, and holds
// the claim. A roll does that by itself: this is for the operator who stops one node.
package drain
