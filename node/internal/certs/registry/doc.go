// Package registry runs automatic certificates on a node: it renews the node's own, signs those of enrolled keys if the
// node is an issuer, and serves the operator's changes to the registry and the trust record.
package registry
