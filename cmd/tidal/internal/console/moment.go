package console

import (
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/backup/moment"
	"tidal/node/kit/fault"
)

// MomentsText explains the value of a flag that takes a moment.
const MomentsText = "A MOMENT is a time (14:05 in your zone, or 2027-01-12T14:05:00Z), an age (10m), a version (2-1f3) or a revision (499)."

// Moment reads a flag that takes a moment. The result is the present if the flag is not set.
func Moment(c *cli.Context, flag string) (moment.Moment, error) {
	if !c.IsSet(flag) {
		return moment.Moment{}, nil
	}
	m, err := moment.Parse(c.String(flag), time.Now())
	if err != nil {
		return m, fault.WithHint(fault.Usagef("--%s: %w", flag, err), moment.Forms)
	}
	return m, nil
}
