// Package directory maps tables to their current owners, from the claims in heartbeats.
package directory
