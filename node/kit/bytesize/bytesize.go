package bytesize

import "github.com/dustin/go-humanize"

// Text returns a number of bytes in a binary unit.
func Text(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }
