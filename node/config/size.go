package config

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
)

// Auto selects a size proportional to the file system.
const Auto = "auto"

// Divisors of the file system's size, and upper limits, for Auto.
const (
	autoBallast, maxBallast = 100, 1 << 30 // 1%
	autoReserve, maxReserve = 20, 2 << 30  // 5%
)

// minReserve is the least automatic reserve, up to a quarter of the file system. The database needs it for the writes
// that are in memory when the disk becomes full.
const minReserve = 64 << 20

// ParseSize reads a number of bytes: 1048576, 512MB, 1.5GiB or 2G. kB, MB, GB and TB are powers of 1000. KiB, Ki and K,
// and the like, are powers of 1024. Case is ignored.
func ParseSize(text string) (int64, error) {
	m := regexp.MustCompile(`(?i)^\+?(\d{1,30}(?:\.\d{1,30})?) *(?:([kmgt])(ib|i|b)?|b)?$`).FindStringSubmatch(text)
	if m == nil || (m[2] == "" && strings.Contains(m[1], ".")) {
		return 0, fmt.Errorf("%q is not a size", text)
	}
	base := big.NewRat(1024, 1)
	if strings.EqualFold(m[3], "b") {
		base = big.NewRat(1000, 1)
	}
	size, _ := new(big.Rat).SetString(m[1])
	if m[2] != "" {
		for range 1 + strings.Index("kmgt", strings.ToLower(m[2])) {
			size.Mul(size, base)
		}
	}
	n := new(big.Int).Quo(size.Num(), size.Denom())
	if !n.IsInt64() {
		return 0, fmt.Errorf("%q is too large for a size", text)
	}
	return n.Int64(), nil
}

// maxPercent is the largest share of a file system that a size may name.
const maxPercent = 50

// sizeOf is ParseSize, but returns auto for Auto and for "", and takes a percentage of total.
func sizeOf(text string, auto, total int64) (int64, error) {
	if text == Auto || text == "" {
		return auto, nil
	}
	number, share := strings.CutSuffix(text, "%")
	if !share {
		return ParseSize(text)
	}
	percent, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil || math.IsNaN(percent) || percent < 0 || percent > maxPercent {
		return 0, fmt.Errorf("%q is not a share from 0 to %d %%", text, maxPercent)
	}
	return int64(float64(total) * percent / 100), nil
}

// minCache is the smallest block cache. The rows that are not flushed yet count against it.
const minCache = 32 << 20

// CacheBytes returns the size of the block cache, or 0 for the default.
func (d Disk) CacheBytes() int64 {
	size, _ := ParseSize(d.Cache) // Validate reports an invalid size
	return size
}

// Sizes returns the ballast and the reserve in bytes, for a file system of total bytes. An invalid size is 0.
func (d Disk) Sizes(total int64) (ballast, reserve int64) {
	ballast, _ = sizeOf(d.Ballast, min(total/autoBallast, maxBallast), total)
	reserve, _ = sizeOf(d.Reserve, max(min(total/autoReserve, maxReserve), min(total/4, minReserve)), total)
	return ballast, reserve
}
