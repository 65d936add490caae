// Package bytesize prints a number of bytes for people.
package bytesize
