// Package sshopts holds the options with which tidal runs ssh.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package sshopts
