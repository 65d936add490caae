// Package cluster implements `tidal cluster`, which creates, forms, balances and recovers a cluster, and raises its feature level.
package cluster
