// Package access implements `tidal access`, which gives clients roles on tables.
package access
