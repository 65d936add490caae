// Package restart tests with real processes that restarts, rolls and upgrades refuse nothing.
package restart
