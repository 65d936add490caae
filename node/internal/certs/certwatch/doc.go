// Package certwatch keeps a node's connections in step with its certificates: it reloads the files, enforces
// revocations, identifies clients, and reports on the certificates in use.
package certwatch
