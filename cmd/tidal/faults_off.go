//go:build unix && !faults

package main

import (
	"tidal/node"
	"tidal/node/api"
)

// faults does nothing: fault injection needs the build tag faults.
func (a *app) faults(*node.Options) error { return nil }

// levels returns the feature levels of the release.
func levels() (api.Levels, error) { return node.Levels(), nil }

// topFault returns no fault for `tidal top`.
func (a *app) topFault() string { return "" }
