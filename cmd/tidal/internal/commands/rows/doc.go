// Package rows implements `tidal rows`, which reads, writes, loads and watches rows.
package rows
