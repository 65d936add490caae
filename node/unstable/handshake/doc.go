// Package handshake finds out which certificates any TLS server presents and accepts.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package handshake
