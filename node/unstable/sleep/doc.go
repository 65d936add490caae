// Package sleep waits for a time, unless a context ends first.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package sleep
