// Package top implements `tidal top`. Package tui draws the screens; this package reads the flags
// and guards the terminal.
package top
