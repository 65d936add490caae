// Package hosts implements the commands that change machines over ssh: `tidal cluster create` and `reclaim`, and `tidal node add`.
package hosts
