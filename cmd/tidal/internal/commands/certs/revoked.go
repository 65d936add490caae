package certs

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/phrase"
)

func (a *app) revokedCommand() *cli.Command {
	return &cli.Command{
		Name:      "revoked",
		Usage:     "list the revoked certificates and keys",
		UsageText: "tidal certs revoked [--cluster NAME]",
		Flags:     append(console.ConnectFlags(), console.OutputFlag()),
		Action:    a.listRevoked,
	}
}

func (a *app) listRevoked(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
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
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(api.RevocationList{Revoked: append([]api.Revocation{}, list...)})
	}
	rows := make([][]string, 0, len(list))
	for _, r := range list {
		rows = append(rows, []string{phrase.OrDash(r.Serial), phrase.OrDash(r.By), phrase.OrDash(r.Reason), phrase.OrDash(fmt.Sprintf("%.16s", r.Key)), revocationState(&r)})
	}
	return a.WriteTable([]string{"SERIAL", "BY", "REASON", "KEY", "STATE"}, rows)
}

func revocationState(r *api.Revocation) string {
	switch {
	case r.Deferred:
		return "deferred: a node depends on it"
	case !r.Until.IsZero():
		return "refused; listed until " + phrase.TimeText(r.Until)
	}
	return "refused"
}
