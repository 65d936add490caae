// Package sleep waits for a time, unless a context ends first.
package sleep
