// Package directory maps tables to their current owners, from the announcements in heartbeats.
package directory
