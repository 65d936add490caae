// Package tables implements `tidal tables`, which creates, describes, changes and drops tables.
package tables
