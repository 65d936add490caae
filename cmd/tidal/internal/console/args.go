package console

import (
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
)

// Args returns the arguments of a command, given their names: "TABLE" is required and
// "[VALUE]" is optional. A wrong number is a usage error.
func Args(c *cli.Context, names ...string) ([]string, error) {
	got := c.Args().Slice()
	for i, n := range names {
		if i >= len(got) && !strings.HasPrefix(n, "[") {
			return nil, fault.WithHint(fault.Usagef("%s: argument %s is missing", c.Command.HelpName, n),
				strings.TrimSpace("usage: "+c.Command.HelpName+" "+strings.Join(names, " ")))
		}
	}
	if len(got) > len(names) {
		hint := strings.TrimSpace("usage: " + c.Command.HelpName + " " + strings.Join(names, " "))
		if usage, _, _ := strings.Cut(c.Command.UsageText, "\n"); len(names) == 0 && usage != "" {
			hint = "usage: " + usage // The argument may be meant for one of its flags.
		}
		if slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "VALUE") }) {
			hint += "; quote a value that contains spaces"
		}
		return nil, fault.WithHint(fault.Usagef("%s: unexpected argument %q", c.Command.HelpName, got[len(names)]), hint)
	}
	for i, n := range names {
		if i < len(got) && got[i] == "" && isFile(n) {
			return nil, emptyArgument(c, n)
		}
	}
	return got, nil
}

// isFile reports whether an argument of that name is the path of a file.
func isFile(name string) bool {
	return name == "CERT" || strings.HasPrefix(name, "FILE")
}

// RefuseEmptyArgs returns a usage error if an argument is empty. The error calls the argument name.
func RefuseEmptyArgs(c *cli.Context, name string) error {
	if slices.Contains(c.Args().Slice(), "") {
		return emptyArgument(c, name)
	}
	return nil
}

func emptyArgument(c *cli.Context, name string) error {
	return fault.Usagef("%s: argument %s is empty", c.Command.HelpName, name)
}

// NamesOf returns the names of a flag. Flag.Names takes ten times as long, and each run needs
// the names of all flags.
func NamesOf(f cli.Flag) []string {
	switch f := f.(type) {
	case *cli.StringFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.StringSliceFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.BoolFlag:
		return append([]string{f.Name}, f.Aliases...)
	case *cli.IntFlag:
		return append([]string{f.Name}, f.Aliases...)
	}
	return f.Names()
}

// FlagNames returns the names and aliases of the flags.
func FlagNames(flags []cli.Flag) []string {
	var out []string
	for _, f := range flags {
		out = append(out, NamesOf(f)...)
	}
	return out
}

// TableArgs is Args for a command whose first argument is the name of a table.
func TableArgs(c *cli.Context, names ...string) ([]string, error) {
	args, err := Args(c, names...)
	if err != nil {
		return nil, err
	}
	return args, fault.WithCode(fault.Usage, api.CheckTable(args[0]))
}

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

// RowFlags returns the flags of every command for rows or leases.
func RowFlags() []cli.Flag { return append(ConnectFlags(), RequestTimeoutFlag()) }

// ConsistencyFlag returns --consistency.
func ConsistencyFlag() cli.Flag {
	return &cli.StringFlag{
		Name:  "consistency",
		Usage: "read `MODE`: linearizable, or local for the answering node's replica, which may lag",
		Value: "linearizable",
	}
}

// ReadOptions reads ConsistencyFlag.
func ReadOptions(c *cli.Context) (o client.ReadOptions, err error) {
	switch how := c.String("consistency"); how {
	case "local":
		o.Local = true
	case "linearizable":
	default:
		return o, fault.WithHint(fault.Usagef("unknown --consistency %q", how), "use linearizable or local")
	}
	return o, nil
}

// TTLFlag returns --ttl.
func TTLFlag(usage string) cli.Flag { return &cli.StringFlag{Name: "ttl", Usage: usage} }

// TTL reads TTLFlag. The result is 0 if the flag is not set.
func TTL(c *cli.Context) (time.Duration, error) {
	if !c.IsSet("ttl") {
		return 0, nil
	}
	ttl, err := api.ParseTTL(c.String("ttl"))
	if err != nil {
		return 0, fault.WithHint(fault.Usagef("--ttl: %s", api.AsError(err).Message), api.AsError(err).Hint)
	}
	return ttl, nil
}

// ParseLease reads the id of a lease from the argument or flag that what names.
func ParseLease(what, text string) (api.LeaseID, error) {
	id, err := api.ParseLeaseID(text)
	if err != nil {
		return 0, fault.WithHint(fault.Usagef("%s: %s", what, api.AsError(err).Message), "`tidal leases grant` creates one, and `tidal leases list` lists them")
	}
	return id, nil
}

// TimeoutFlag returns --timeout. The flag refuses all but positive durations before the
// command runs.
func TimeoutFlag(usage string, preset time.Duration) cli.Flag {
	return &cli.StringFlag{
		Name: "timeout", Usage: usage + ", a `DURATION`", Value: preset.String(),
		Action: func(c *cli.Context, _ string) error {
			if Timeout(c) <= 0 {
				return BadDuration(c, "timeout", "a duration above 0")
			}
			return nil
		},
	}
}

// Timeout returns the value of --timeout, or 0 for a command without that flag.
func Timeout(c *cli.Context) time.Duration { return Duration(c, "timeout") }

// Duration returns the value of a flag, or 0 if that is absent or no duration.
func Duration(c *cli.Context, flag string) time.Duration {
	d, _ := duration.Parse(c.String(flag))
	return d
}

// BadDuration returns the error for a flag whose value is not the duration that want describes.
func BadDuration(c *cli.Context, flag, want string) error {
	return fault.WithHint(fault.Usagef("%s: --%s is %q: want %s", c.Command.HelpName, flag, c.String(flag), want), duration.Units)
}

// CopyTimeoutFlag returns --timeout for commands that wait while tables are copied.
func CopyTimeoutFlag() cli.Flag {
	return TimeoutFlag("time limit for the moves", time.Hour)
}

// WaitFlag returns --wait, for a command whose work goes on in the cluster. until completes "return when". Released
// commands differ in their defaults, so each also takes NoWaitFlag.
func WaitFlag(byDefault bool, until string) cli.Flag {
	return &cli.BoolFlag{Name: "wait", Usage: "return when " + until, Value: byDefault}
}

// NoWaitFlag returns --no-wait.
func NoWaitFlag() cli.Flag {
	excludesWait := func(c *cli.Context, noWait bool) error {
		if noWait && c.IsSet("wait") && c.Bool("wait") {
			return fault.Usagef("--wait and --no-wait exclude each other")
		}
		return nil
	}
	return &cli.BoolFlag{Name: "no-wait", Usage: "return once the work has started", DisableDefaultText: true, Action: excludesWait}
}

// Waits reports whether a command with WaitFlag waits.
func Waits(c *cli.Context) bool { return c.Bool("wait") && !c.Bool("no-wait") }
