// Package clients implements `tidal clients`, which shows who uses a cluster, and which requests were slow.
package clients
