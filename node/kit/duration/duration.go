package duration

import (
	"errors"
	"math"
	"strings"
	"time"
)

// Units is the hint for a duration that is refused.
const Units = "the units are ms, s, m, h and d, as in 90s or 1d12h"

// Parse is time.ParseDuration with one more unit, which must come first: d is 24 hours.
func Parse(text string) (time.Duration, error) {
	number, rest, found := strings.Cut(text, "d")
	if !found {
		return time.ParseDuration(text)
	}
	hours, badDays := time.ParseDuration(number + "h")
	more, badRest := time.ParseDuration("0s" + rest)
	if badDays != nil || badRest != nil || strings.Trim(number, "+-.0123456789") != "" || hours.Abs() > (math.MaxInt64-more)/24 {
		return 0, errors.New("invalid duration")
	}
	if strings.HasPrefix(number, "-") {
		return 24*hours - more, nil
	}
	return 24*hours + more, nil
}
