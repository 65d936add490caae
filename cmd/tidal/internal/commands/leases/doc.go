// Package leases implements `tidal leases`, which grants, lists, renews and revokes leases, and lists locks.
package leases
