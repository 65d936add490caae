// Package duration parses the durations that users type: in flags, files and requests.
//
// Like all of tidal/node/unstable, it is shared by tidal's own packages, and can change in any release.
package duration
