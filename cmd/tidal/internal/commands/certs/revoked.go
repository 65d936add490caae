package certs

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

func (a *app) revokedCommand() *cli.Command {
	return &cli.Command{
		Name:      "revoked",
		Usage:     "list the revoked certificates and keys",
		UsageText: "tidal certs revoked [--cluster NAME]",
		Flags:     append(shell.ConnectFlags(), shell.OutputFlag()),
		Action:    a.listRevoked,
	}
}

func (a *app) listRevoked(c *cli.Context) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	list, err := cl.Revoked(c.Context)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	if shell.Format(c) == shell.FormatJSON {
		return a.WriteJSON(api.RevocationList{Revoked: append([]api.Revocation{}, list...)})
	}
	rows := make([][]string, 0, len(list))
	for _, r := range list {
		rows = append(rows, []string{shell.OrDash(r.Serial), shell.OrDash(r.By), shell.OrDash(r.Reason), shell.OrDash(fmt.Sprintf("%.16s", r.Key)), revocationState(&r)})
	}
	return a.WriteTable([]string{"SERIAL", "BY", "REASON", "KEY", "STATE"}, rows)
}

func revocationState(r *api.Revocation) string {
	switch {
	case r.Deferred:
		return "deferred: a node depends on it"
	case !r.Until.IsZero():
		return "refused; listed until " + shell.TimeText(r.Until)
	}
	return "refused"
}
