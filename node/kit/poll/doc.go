// Package poll repeats a question until its answer is good, or until a time limit ends.
package poll
