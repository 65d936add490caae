// Package revert compares the rows of a history table with those of an earlier version, and writes the earlier ones back.
//
// Both sides of the comparison are fixed versions, so a second pass finds the differences that the first has shown. Neither
// holds more than one transaction in memory, besides the keys that other clients change meanwhile.
//
// The conditions of each transaction protect those changes. The table's log tells which rows they are.
package revert
