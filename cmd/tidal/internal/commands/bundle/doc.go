// Package bundle implements `tidal debug bundle`, which collects what a maintainer needs to diagnose a cluster.
package bundle
