// Package notify lets goroutines wait for a change of shared state, and for the next round of periodic work.
package notify
