// Package status implements `tidal status`, which shows a cluster's nodes, tables and problems.
package status
