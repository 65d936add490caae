// Package overview computes the data of `tidal top` and the stream of events. It only observes: no
// decision of the cluster depends on it.
package overview
