package tables

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

func (a *app) tablesCheckCommand() *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "compare the replicas of a table",
		UsageText: "tidal tables check NAME",
		Description: "Compares the rows and all other state of the replicas at one position in the table's log. Each node reads\n" +
			"its whole replica, at up to 64 MiB a second, while requests continue. The exit code is 1 if replicas\n" +
			"differ, and 10 if a replica could not be compared.",
		Flags:  append(console.ConnectFlags(), console.OutputFlag()),
		Action: a.tablesCheck,
	}
}

func (a *app) tablesCheck(c *cli.Context) error {
	o, err := a.Open(c, "NAME")
	if err != nil {
		return err
	}
	defer o.Client.Close()
	if err = api.CheckTable(o.Args[0]); err != nil {
		return fault.WithCode(fault.Usage, err)
	}
	check, err := o.Client.CheckTable(c.Context, o.Args[0])
	if err != nil {
		return fmt.Errorf("check table %s: %w", o.Args[0], err)
	}
	if o.Format == console.FormatJSON {
		err = a.WriteJSON(check)
	} else {
		err = a.WriteTable([]string{"NODE", "RAFT ID", "STATE", "HASH", "WHY"}, checkRows(check.Replicas))
	}
	if err != nil {
		return err
	}
	return checkError(&check)
}

// checkRows returns a row for each replica, with an abbreviated hash.
func checkRows(replicas []api.CheckedReplica) [][]string {
	rows := make([][]string, len(replicas))
	for i, r := range replicas {
		rows[i] = []string{r.Node, r.ID, string(r.State), phrase.OrDash(r.Hash[:min(len(r.Hash), 16)]), phrase.OrDash(r.Why)}
	}
	return rows
}

// checkError returns the error of a check that found a problem.
func checkError(check *api.TableCheck) error {
	if n := check.Count(api.ReplicaDiffers); n > 0 {
		return fault.WithHint(fmt.Errorf("%d of the %d replicas of table %s differ at %s", n, len(check.Replicas), check.Table, check.Position),
			"a replica that differs from the others is rebuilt by moving it: tidal tables move "+check.Table+" --from NODE --to ANOTHER")
	}
	if n := check.Count(api.ReplicaUnchecked); n > 0 {
		return fault.WithCode(fault.Degraded, fmt.Errorf("%d of the %d replicas of table %s could not be compared", n, len(check.Replicas), check.Table))
	}
	return nil
}
