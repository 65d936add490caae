// Package scale tests with real processes that nodes join, leave and move, also across zones.
package scale
