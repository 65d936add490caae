// Package certrules holds the rules of tidal's certificates that the nodes, the commands and the client must agree on.
// It needs only the standard library, unlike package pki.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package certrules
