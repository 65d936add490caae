// Package phrase turns lists, times and empty values into the words of messages and table cells.
package phrase
