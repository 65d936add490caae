// Package enrolment lets nodes and clients get automatic certificates: it makes their tokens, prepares a machine that
// joins with one, and lists and renames what is enrolled.
package enrolment
