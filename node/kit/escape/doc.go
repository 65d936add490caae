// Package escape makes text from users and servers harmless on a terminal.
package escape
