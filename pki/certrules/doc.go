// Package certrules holds the rules of tidal's certificates that the nodes, the commands and the client must agree on.
// It needs only the standard library, unlike package pki.
package certrules
