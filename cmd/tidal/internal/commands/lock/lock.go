package lock

import (
	"cmp"
	"errors"
	"os/exec"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// maxName leaves room in a key for a slash and a lease.
const maxName = api.MaxKey - 17

type app struct{ console.App }

// Command returns `tidal lock`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "lock",
		Usage:     "run a command while holding a lock",
		UsageText: "tidal lock TABLE NAME [--ttl 15s] [--no-wait] -- COMMAND [ARGUMENT...]",
		Description: "Waits for the lock NAME of a history table, runs the command, and releases the lock. The Go client's locks,\n" +
			"etcdctl lock and etcd's package concurrency exclude it too. The command gets TIDAL_LOCK_TOKEN, a fencing\n" +
			"token that is greater than that of every earlier holder.\n\n" +
			"The lock is held until all of the command's processes have ended. If it is lost or cannot be renewed, they\n" +
			"get SIGTERM, and SIGKILL before the lock can expire. The exit code is then 11. It is 9 if the wait ended\n" +
			"without the lock, and otherwise the command's.",
		Flags: append(console.ConnectFlags(), console.RequestTimeoutFlag(),
			&cli.StringFlag{Name: "ttl", Usage: "the lock outlives a crashed holder by this `DURATION`", Value: client.DefaultLockTTL.String()},
			&cli.BoolFlag{Name: "no-wait", Usage: "exit with 9 if the lock is held"},
			&cli.StringFlag{Name: "max-wait", Usage: "exit with 9 after waiting for this `DURATION`", DefaultText: "no limit"},
			&cli.StringFlag{Name: "holder", Usage: "`TEXT` that others see as the holder", DefaultText: "USER@HOST[PID]"},
		),
		Action: a.lock,
	}
}

func checkArgs(c *cli.Context) error {
	args := c.Args().Slice()
	if len(args) < 3 {
		_, err := console.Args(c, "TABLE", "NAME", "COMMAND")
		return fault.WithHint(err, usageHint)
	}
	switch name := args[1]; {
	case name == "" || len(name) > maxName || !utf8.ValidString(name):
		return fault.Usagef("a lock's name has 1 to %d bytes of UTF-8", maxName)
	case console.Duration(c, "ttl") < 2*time.Second:
		return console.BadDuration(c, "ttl", "2s or more")
	case c.IsSet("max-wait") && console.Duration(c, "max-wait") <= 0:
		return console.BadDuration(c, "max-wait", "a duration above 0")
	case c.IsSet("max-wait") && c.Bool("no-wait"):
		return fault.Usagef("--max-wait and --no-wait exclude each other")
	}
	if err := api.CheckTable(args[0]); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	if _, err := exec.LookPath(args[2]); err != nil && !errors.Is(err, exec.ErrDot) {
		return fault.WithHint(fault.Usagef("the command cannot be run: %v", err), "no shell reads it: for a line of shell, write -- sh -c 'LINE'")
	}
	return nil
}

// holderOf returns the text that others see as the holder.
func holderOf(c *cli.Context) string { return cmp.Or(c.String("holder"), contexts.Claimant()) }

const usageHint = "usage: tidal lock TABLE NAME -- COMMAND [ARGUMENT...]"

// CheckLineWithoutSeparator refuses a command that does not follow "--", because tidal would take its flags for its own.
func CheckLineWithoutSeparator(arguments []string) error {
	if len(arguments) < 3 {
		return nil // The command names the argument that is missing.
	}
	return fault.WithHint(fault.Usagef("lock: -- is missing before the command %q", arguments[2]), usageHint)
}

// CheckArgumentsBeforeSeparator refuses a line with "--" unless exactly the table and the lock's name precede that.
// Otherwise tidal would run another command than the one that was typed. For example, `tidal lock jobs -- echo rm x`
// would take the lock "echo", and run `rm x`.
func CheckArgumentsBeforeSeparator(arguments []string) error {
	var err error
	switch len(arguments) {
	case 0:
		err = fault.Usagef("lock: the arguments TABLE and NAME are missing before --")
	case 1:
		err = fault.Usagef("lock: argument NAME is missing before --")
	case 2:
		return nil
	default:
		err = fault.Usagef("lock: unexpected argument %q before --", arguments[2])
	}
	return fault.WithHint(err, usageHint)
}
