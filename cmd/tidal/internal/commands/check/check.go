package check

import (
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/roll/monitor"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal check`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "check",
		Usage: "check a cluster against conditions, for scripts and monitoring",
		Description: "Prints the result of each condition. The exit code is 10 if a condition fails or cannot be evaluated.\n" +
			"One condition is always that nothing is degraded, as in `tidal status`. The flags add to it.",
		UsageText: "tidal check [--max-lag N] [--min-ready N] [--min-cert-ttl DURATION]",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.Int64Flag{Name: "max-lag", Usage: "no replica may lack more than `N` entries, or units of a recipe's probe lag", Value: -1, DefaultText: "not checked"},
			&cli.IntFlag{Name: "min-ready", Usage: "at least `N` nodes must be ready", Value: -1, DefaultText: "not checked"},
			&cli.StringFlag{Name: "min-cert-ttl", Usage: "every node's certificate must stay valid for this `DURATION`", DefaultText: "not checked"},
			&cli.BoolFlag{Name: "ignore-degraded", Usage: "judge only the conditions of the flags, and pass even if the cluster is degraded or refuses writes"},
		),
		Action: a.check,
	}
}

// checkReport is the output of `tidal check -o json`.
type checkReport struct {
	Conditions []monitor.Condition `json:"conditions"`
	Findings   []api.Finding       `json:"findings"`
}

func (a *app) check(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	for name, n := range map[string]int64{"max-lag": c.Int64("max-lag"), "min-ready": int64(c.Int("min-ready"))} {
		if c.IsSet(name) && n < 0 { // a negative value would switch the check off
			return fault.Usagef("check: --%s is %d: want 0 or more", name, n)
		}
	}
	if d, err := duration.Parse(c.String("min-cert-ttl")); c.IsSet("min-cert-ttl") && (err != nil || d < 0) {
		return console.BadDuration(c, "min-cert-ttl", "a duration of 0 or more")
	}
	hasCondition := c.IsSet("max-lag") || c.IsSet("min-ready") || c.IsSet("min-cert-ttl")
	if c.Bool("ignore-degraded") && !hasCondition {
		return fault.Usagef("check: --ignore-degraded goes with --max-lag, --min-ready or --min-cert-ttl")
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	r, err := monitor.Gather(c.Context, a.Selector(), t)
	if err != nil {
		return err
	}

	ofFlags := conditions(c, r)
	list := ofFlags
	judgesFindings := !c.Bool("ignore-degraded")
	if judgesFindings {
		list = append(slices.Clip(list), r.NotDegraded())
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(checkReport{Conditions: list, Findings: r.Findings})
	} else {
		rows := make([][]string, 0, len(list))
		for _, x := range list {
			rows = append(rows, []string{x.Name, map[bool]string{true: "ok", false: "FAILED"}[x.Holds], x.Found})
		}
		err = a.WriteTable([]string{"CONDITION", "RESULT", "FOUND"}, rows)
	}
	if err != nil {
		return err
	}

	var problems []string
	for _, x := range ofFlags {
		if !x.Holds {
			problems = append(problems, x.Name+": "+x.Found)
		}
	}
	if judgesFindings {
		problems = append(problems, monitor.Degrading(r.Findings)...)
	}

	listing.NoteFindings(a.App, r.Findings, problems)
	if slices.ContainsFunc(list, func(x monitor.Condition) bool { return !x.Holds }) {
		return listing.Verdict(a.App, "check failed", problems)
	}
	return nil
}

// conditions evaluates the conditions of the flags.
func conditions(c *cli.Context, r *monitor.Facts) []monitor.Condition {
	var out []monitor.Condition
	if n := c.Int64("max-lag"); n >= 0 {
		out = append(out, r.MaxLag(n))
	}
	if n := c.Int("min-ready"); n >= 0 {
		out = append(out, r.MinReady(n))
	}
	if c.IsSet("min-cert-ttl") {
		out = append(out, r.CertsLast("min-cert-ttl "+c.String("min-cert-ttl"), console.Duration(c, "min-cert-ttl").Hours()/24))
	}
	return out
}
