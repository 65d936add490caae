package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// errRehearsed stops a restore between its checks and its first write.
var errRehearsed = errors.New("the checks have passed")

// rehearse is restore --dry-run. It lists the tables even if the cluster would refuse them, and ends as the restore would.
func (a *app) rehearse(c *cli.Context, saved *savedCluster, all backup.Restoration, registry registryRestore) error {
	saved.out.DryRun = true
	saved.setTables(make([]backup.Restored, len(saved.sources)))
	for i, source := range saved.sources {
		rows, err := countRows(c.Context, source.Rows)
		if err != nil {
			return err
		}
		saved.out.Tables[i].Table = source.Name
		saved.out.Tables[i].Rows = rows
	}
	if err := a.writeRehearsal(saved, console.Format(c)); err != nil {
		return err
	}
	_, _, err := backup.Restore(c.Context, registry.cl, all, nil, func(ctx context.Context) error {
		if err := checkAdmin(ctx, registry.cl); err != nil {
			return err
		}
		return cmp.Or(registry.spareOwnKey(), errRehearsed)
	})
	if !errors.Is(err, errRehearsed) {
		return saved.restoreError(c, fmt.Errorf("the backup can be read, but its restore into this cluster would fail: %w", err))
	}
	a.Notef("%s can be restored; nothing was written", plural.Count(len(saved.sources), "table"))
	return saved.result
}

func countRows(ctx context.Context, rows backup.Rows) (count int64, _ error) {
	for _, err := range rows {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

// checkAdmin tries a read that only an admin may make.
func checkAdmin(ctx context.Context, cl *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if _, err := cl.Fetch(ctx, cl.Endpoints()[0], "/v1/node/config"); api.CodeOf(err) == api.CodeForbidden {
		return &api.Error{Code: api.CodeForbidden, Message: "a restore needs the role admin"}
	}
	return nil
}

func (a *app) writeRehearsal(saved *savedCluster, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(&saved.out)
	}
	var rows [][]string
	for i, t := range saved.out.Tables {
		rows = append(rows, []string{t.Table, phrase.Number(uint64(t.Rows)), phrase.OrDash(string(saved.sources[i].History)), moment.Text(t.AsOf), t.ageText()})
	}
	return a.WriteTable([]string{"TABLE", "ROWS", "HISTORY", "AS OF", "AGE"}, rows)
}
