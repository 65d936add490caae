// Package pki creates and loads the certificates of a tidal cluster: its authority, a leaf per node
// and per client, the trust bundle, and the configurations for mutual TLS.
//
// An identity is a URI in a verified certificate, spiffe://CLUSTER/node/ID or
// spiffe://CLUSTER/role/ROLE/NAME; common names are ignored. A tidal authority may sign only for
// its own cluster, and every verification in this package enforces that. Signing is done by
// softcas. This package adds the checks of names, lifetimes, constraints and existing files.
//
// This package is meant for tools that create or load a cluster's certificates.
package pki
