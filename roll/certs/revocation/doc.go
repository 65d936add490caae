// Package revocation shuts certificates and keys out of a running tidal cluster. It refuses to cut off a node or the
// operator by mistake, waits until every live node enforces a revocation, and records it in the directory of certificates.
package revocation
