package recipe

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"strconv"
)

// noLag is the answer of the probe "lag" for a node that has none.
const noLag = "-"

// lag parses the probe "lag". It is a table like that of any other probe, with the additional key
// "unit".
func (p *problems) lag(c *Config, setting any) {
	if setting == nil {
		return
	}
	table, _ := setting.(map[string]any)
	c.lagUnit, _ = table["unit"].(string)
	if !regexp.MustCompile(`^\pL{1,16}$`).MatchString(c.lagUnit) {
		p.add("lag", errors.New(`needs a unit of one word, as in lag = { url = "…", jq = ".lag", unit = "bytes" }`))
		return
	}
	table = maps.Clone(table)
	delete(table, "unit")
	c.lag = p.probe("lag", c, table, nil)
}

// parseLag reads the answer of a recipe's probe "lag". The result is NaN if the node has no lag.
func parseLag(text string) (float64, error) {
	if text == noLag {
		return math.NaN(), nil
	}

	lag, err := strconv.ParseFloat(text, 64)
	isFinite := !math.IsNaN(lag) && !math.IsInf(lag, 0)
	if err != nil || !isFinite || lag < 0 {
		return 0, fmt.Errorf("its answer %.40q is not a number of 0 or more", text)
	}
	// A larger number would be so long that it pushed the other columns off the screen.
	if lag > math.MaxUint64 {
		return 0, fmt.Errorf("its answer %.40q is too large for a lag", text)
	}
	return math.Abs(lag), nil // This turns -0, which rounding can produce, into 0.
}
