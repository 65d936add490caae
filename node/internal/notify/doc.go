// Package notify lets goroutines wait for a change of shared state.
package notify
