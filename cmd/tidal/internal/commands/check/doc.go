// Package check implements `tidal check`.
package check
