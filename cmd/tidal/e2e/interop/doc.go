// Package interop tests other projects' programs on tidal's certificates and under `tidal roll`, and a generated client.
package interop
