// Package systems names the other systems for which tidal has a built-in profile, and their default ports.
package systems
