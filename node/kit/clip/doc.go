// Package clip shortens text to a number of bytes, without splitting a character.
package clip
