// Package phrasetest collects the notes of an engine in a test.
package phrasetest
