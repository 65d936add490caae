// Package events implements `tidal events`, which lists what has happened in a cluster, and who did it.
package events
