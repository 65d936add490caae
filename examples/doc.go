// Package examples gives the binary those example files that it writes out, so that each has one source.
package examples
