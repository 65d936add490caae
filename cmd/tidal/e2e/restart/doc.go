// Package restart tests with real processes that restarts, rolls and upgrades refuse nothing, and that the files of
// every release open.
package restart
