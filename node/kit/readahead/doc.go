// Package readahead reads a source in a goroutine of its own. For example, one processor can then decompress a backup
// while another parses it.
package readahead
