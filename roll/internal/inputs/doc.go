// Package inputs finds the files that have changed since a process has read them, and the settings that differ in them.
// A profile describes what its programs read, and this package adds the unit and the environment. DESIGN.md has the rules.
package inputs
