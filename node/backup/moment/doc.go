// Package moment reads the ways in which users name a point in a table's past, and finds its version.
package moment
