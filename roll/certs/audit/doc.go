// Package audit finds out what is wrong with the certificates of a cluster, for `tidal certs check`. It reads files, asks
// the nodes, and examines the connection to a single server. It changes nothing.
package audit
