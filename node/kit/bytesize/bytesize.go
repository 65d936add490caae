package bytesize

import (
	"math"
	"strconv"

	"github.com/dustin/go-humanize"
)

// Text returns a number of bytes in a binary unit.
func Text(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }

// Compact formats a size in a binary unit, in at most six cells: 999B, 1.2KiB, 45MiB.
func Compact(n float64) string {
	if math.IsNaN(n) || math.IsInf(n, 0) {
		return "-"
	}
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	i := 0
	for math.Abs(n) >= 999.5 && i < len(units)-1 {
		n /= 1024
		i++
	}
	if i == 0 || math.Abs(n) >= 9.95 {
		return strconv.FormatFloat(n, 'f', 0, 64) + units[i]
	}
	return strconv.FormatFloat(n, 'f', 1, 64) + units[i]
}
