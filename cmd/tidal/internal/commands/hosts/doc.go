// Package hosts implements the two commands that set up machines: `tidal cluster create` and `tidal node add`.
package hosts
