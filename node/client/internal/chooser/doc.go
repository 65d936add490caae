// Package chooser decides which cluster the Go client belongs to, and which of its nodes gets a
// request.
//
// It sends nothing itself: the client gives it a function that probes an address. Begin with
// Chooser. survey.go has the choice before the first call, probes.go keeps that choice up to date,
// and former.go decides whether a running client follows a recovered or restored cluster.
package chooser
