// Package await waits for nodes to be ready and for moves to end, and reports what is missing meanwhile.
package await
