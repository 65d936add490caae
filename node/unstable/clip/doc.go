// Package clip shortens text to a number of bytes, without splitting a character.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package clip
