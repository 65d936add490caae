// Package patroni is the built-in profile for PostgreSQL under Patroni. DESIGN.md lists the hazards that
// its rules cover.
package patroni
