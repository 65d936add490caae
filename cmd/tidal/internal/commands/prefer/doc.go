// Package prefer implements `tidal cluster prefer` and `tidal tables prefer`, which choose the zones of the owners.
package prefer
