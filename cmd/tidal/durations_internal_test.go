package main

import (
	"bytes"
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
)

// Each flag for a duration treats days as it does the same time in seconds, and names the units if one is missing.
func TestEveryDurationFlagTakesTheSameUnits(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	g := newBadInputs(t)
	ended, cancel := context.WithCancel(t.Context())
	cancel() // a command that takes its flags must not go on to work
	try := func(line string) (refused bool, text string) {
		var out bytes.Buffer
		ctx := ended
		if regexp.MustCompile(`--(node-|etcd-|log-|settle|stall|trial)\S*=\d`).MatchString(line) { // these are read after a file
			ctx = t.Context()
		}
		code := run(ctx, strings.Fields(line), strings.NewReader(""), &out, &out, func(name string) (string, bool) { v, ok := g.env[name]; return v, ok })
		return code == int(fault.Usage) || strings.Contains(out.String(), duration.Units), out.String()
	}
	eachCommand(func(called string, c *cli.Command) {
		for _, f := range c.Flags {
			if _, own := f.(*cli.DurationFlag); own {
				t.Errorf("%s: %s has the library's parser: use a StringFlag and shell.Duration", called, f.Names()[0])
			}
			if c.Action == nil || !regexp.MustCompile(` (DURATION|RETENTION)`).MatchString(f.String()) {
				continue
			}
			line := "tidal " + called + " --" + f.Names()[0] + "=VALUE " + goodLines()[called]
			line = strings.Replace(line, " --ttl=5s", "", 1)
			line = strings.Join(withLockSeparator(strings.Fields(line)), " ")
			if _, text := try(strings.Replace(line, "VALUE", "5", 1)); !strings.Contains(text, duration.Units) {
				t.Errorf("%s: the units are not named for 5:\n%s", line, text)
			}
			for days, seconds := range map[string]string{"0d5s": "5s", "0.5d1h": "46800s"} {
				want, _ := try(strings.Replace(line, "VALUE", seconds, 1))
				if got, text := try(strings.Replace(line, "VALUE", days, 1)); got != want {
					t.Errorf("%s: %s is not treated as %s:\n%s", line, days, seconds, text)
				}
			}
		}
	})
}
