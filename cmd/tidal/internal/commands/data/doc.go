// Package data implements the commands that read and write rows: rows, backup and bench.
package data
