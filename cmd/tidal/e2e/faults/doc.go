// Package faults tests the guarantees, and the states that tidal reports, while real processes, networks and disks fail.
package faults
