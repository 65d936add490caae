// Package files replaces the operator's files atomically and durably, and locks them.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package files
