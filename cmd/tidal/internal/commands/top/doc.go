// Package top implements `tidal top`. Package tui draws the screens. This package reads the flags,
// and restores the terminal after a crash.
package top
