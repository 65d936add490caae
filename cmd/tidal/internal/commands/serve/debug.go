package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// DebugCommands returns the commands of `tidal debug` that inspect a stopped node.
func DebugCommands(sh console.App) []*cli.Command {
	a := &app{sh}
	commonFlags := func(more ...cli.Flag) []cli.Flag {
		data := &cli.StringFlag{Name: "data", Usage: "data `DIR` of a stopped node"}
		return append([]cli.Flag{data, console.OutputFlag()}, more...)
	}
	return []*cli.Command{
		{
			Name:      "identity",
			Usage:     "show the ids of node, disk and cluster, the number of starts, and the last synced pass",
			UsageText: "tidal debug identity --data DIR",
			Flags:     commonFlags(),
			Action:    a.debugIdentity,
		},
		{
			Name:      "state",
			Usage:     "list the replicas: applied position, terms, logs, rows, configuration",
			UsageText: "tidal debug state --data DIR",
			Flags:     commonFlags(),
			Action:    a.debugState,
		},
		{
			Name:      "log",
			Usage:     "list the entries of a group's log",
			UsageText: "tidal debug log --data DIR [--group TABLE] [--from INDEX] [--limit N]",
			Flags: commonFlags(
				&cli.StringFlag{Name: "group", Usage: "`TABLE`, its id, or meta", Value: "meta"},
				&cli.Uint64Flag{Name: "from", Usage: "`INDEX` of the first entry"},
				&cli.IntFlag{Name: "limit", Usage: "list at most `N` entries", Value: 100},
			),
			Action: a.debugLog,
		},
	}
}

// inspect opens the data directory of a stopped node, which --data names, and calls f with it and
// the output format.
func (a *app) inspect(c *cli.Context, f func(s *node.Stopped, format string) error) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	dir := c.String("data")
	if dir == "" {
		return fault.WithHint(fault.Usagef("%s: --data is missing", c.Command.HelpName), "use node.data from the node's configuration")
	}
	s, err := node.OpenStopped(dir)
	switch {
	case errors.Is(err, node.ErrLocked):
		return fault.WithHint(fault.WithCode(fault.Locked, err), "stop the node first; for a running node, use `tidal status` or /cluster/status/local")
	case errors.Is(err, node.ErrNoDataDirectory):
		return fault.WithHint(fault.WithCode(fault.Config, err), "--data takes node.data from the node's configuration")
	case errors.Is(err, fs.ErrPermission):
		return fault.WithHint(fault.WithCode(fault.Config, err), "run the command as the node's user, or as root")
	case err != nil:
		return fault.WithCode(fault.Config, err)
	}
	defer func() { _ = s.Close() }() // it was only read
	return fault.WithCode(fault.Config, f(s, console.Format(c)))
}

func (a *app) debugIdentity(c *cli.Context) error {
	return a.inspect(c, func(s *node.Stopped, format string) error {
		id, err := s.Identity()
		if err != nil {
			return err
		}
		if format == console.FormatJSON {
			return a.WriteJSON(id)
		}
		belongs := "-"
		if id.ClusterID != nil {
			belongs = id.ClusterID.String()
		}
		rows := [][]string{
			{"node", id.Node},
			{"disk", id.Disk.String()},
			{"cluster", phrase.OrDash(id.Cluster)},
			{"cluster id", belongs},
			{"started", strconv.FormatUint(id.Start, 10) + " times"},
			{"last synced pass", phrase.Number(id.Pass)},
			{"format", fmt.Sprintf("%d (this binary reads up to %d)", id.Format, id.ReadsUpTo)},
			{"admitted as replica", phrase.OrDash(id.Admitted)},
		}
		for _, m := range id.Founders {
			rows = append(rows, []string{"founder " + m.Node, m.Disk.String() + " " + m.Address})
		}
		return a.WriteTable([]string{"WHAT", "VALUE"}, rows)
	})
}

func (a *app) debugState(c *cli.Context) error {
	return a.inspect(c, func(s *node.Stopped, format string) error {
		all, err := s.State()
		if err != nil {
			return err
		}
		if format == console.FormatJSON {
			return a.WriteJSON(all)
		}
		var rows [][]string
		for _, r := range all {
			rows = append(rows, stateRow(r))
		}
		return a.WriteTable([]string{"GROUP", "NAME", "REPLICA", "TERM", "VOTE", "COMMIT", "APPLIED", "LOG", "ROWS", "VOTERS", "LEARNERS"}, rows)
	})
}

func stateRow(r api.DiskReplica) []string {
	rows := "-"
	if r.Rows >= 0 {
		rows = strconv.Itoa(r.Rows)
	}
	voters := strings.Join(r.Voters, ",")
	if len(r.Outgoing) > 0 {
		voters += " (from " + strings.Join(r.Outgoing, ",") + ")"
	}
	log := "empty after " + phrase.Number(r.Last)
	if r.First <= r.Last {
		log = phrase.Number(r.First) + "-" + phrase.Number(r.Last)
	}
	return []string{
		r.Group.String(), phrase.OrDash(r.Name), r.Replica, phrase.Number(r.Term), r.Vote, phrase.Number(r.Commit),
		fmt.Sprintf("%d in term %d", r.Applied, r.AppliedTerm), log, rows, phrase.OrDash(voters), phrase.OrDash(strings.Join(r.Learners, ",")),
	}
}

func (a *app) debugLog(c *cli.Context) error {
	if c.Int("limit") < 1 {
		return fault.Usagef("debug log: --limit is %d: want 1 or more", c.Int("limit"))
	}
	return a.inspect(c, func(s *node.Stopped, format string) error {
		entries, err := s.Log(c.String("group"), c.Uint64("from"), c.Int("limit"))
		if err != nil {
			return err
		}
		if format == console.FormatJSON {
			return a.WriteJSON(entries)
		}
		var rows [][]string
		for _, e := range entries {
			rows = append(rows, []string{phrase.Number(e.Index), phrase.Number(e.Term), e.Kind, strconv.Itoa(e.Size)})
		}
		return a.WriteTable([]string{"INDEX", "TERM", "KIND", "BYTES"}, rows)
	})
}
