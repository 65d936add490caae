// Package shelltext quotes the words of shell commands, and reads their output.
package shelltext
