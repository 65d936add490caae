package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/archive"
	"tidal/cmd/tidal/internal/moment"
	"tidal/cmd/tidal/internal/shell"
)

func (a *app) backupStatusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "show how far an archive reaches",
		UsageText: "tidal backup status ARCHIVE [--max-age DURATION]",
		Description: "Lists the runs of an archive and the periods that can be restored. It needs neither the cluster nor the private key.\n" +
			"The exit code is 10 if an object is missing, or if the last stored segment is older than --max-age.",
		Flags: append(bucketFlags(), shell.OutputFlag(),
			&cli.StringFlag{Name: "max-age", Usage: "fail if the archive lacks writes of history tables that are older than `DURATION`, as 5m"}),
		Action: a.backupStatus,
	}
}

func (a *app) backupStatus(c *cli.Context) error {
	args, err := shell.Args(c, "ARCHIVE")
	if err != nil {
		return err
	}
	maxAge := shell.Duration(c, "max-age")
	if c.IsSet("max-age") && maxAge <= 0 {
		return shell.BadDuration(c, "max-age", "a positive duration such as 5m")
	}
	from, err := a.storage(c)
	if err != nil {
		return err
	}
	found, err := from.listArchive(c.Context, args[0])
	if err != nil {
		return err
	}
	status, err := found.Status(c.Context)
	if err != nil {
		return backupError(err)
	}
	if err = a.writeStatus(&status, shell.Format(c)); err != nil {
		return err
	}
	return shell.WithCode(shell.ExitDegraded, cmp.Or(ageError(&status, maxAge), damageError(&status)))
}

// ageError checks the archive's health. maxAge may be 0.
func ageError(s *archive.Status, maxAge time.Duration) error {
	const hint = "the log of `tidal backup run` has the cause, if that runs"
	switch age := time.Since(s.Stored); {
	case s.Stored.IsZero():
		return shell.WithHint(errors.New("the archive has no segment with all tables"), hint)
	case maxAge > 0 && age > maxAge:
		return shell.WithHint(fmt.Errorf("the archive lacks the writes of the last %s, which is more than %s", age.Round(time.Second), maxAge), hint)
	}
	return nil
}

func damageError(s *archive.Status) error {
	var all []string
	for _, r := range s.Runs {
		if r.Damage != "" {
			all = append(all, r.Damage)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return shell.WithHint(errors.New("the archive is damaged\n"+strings.Join(all, "\n")), "restart `tidal backup run` if that is the newest run: it begins another")
}

func (a *app) verifyArchive(c *cli.Context, from *storage, found *archive.Archive) error {
	progress := a.NewProgressLine()
	status, err := found.Verify(c.Context, a.readOptions(from, progress))
	progress.End()
	if err != nil {
		return backupError(err)
	}
	if err = a.writeStatus(&status, shell.Format(c)); err != nil {
		return err
	}
	if err = damageError(&status); err != nil {
		return shell.WithCode(shell.ExitConfig, err)
	}
	return shell.WithCode(shell.ExitDegraded, ageError(&status, 0))
}

func (a *app) writeStatus(s *archive.Status, format string) error {
	if format == shell.FormatJSON {
		return a.WriteJSON(s)
	}
	if !s.Stored.IsZero() {
		a.Notef("cluster %s is stored up to %s, %s ago", s.Cluster, moment.Text(s.Stored), time.Since(s.Stored).Round(time.Second))
	}
	for _, period := range describePeriods(s.Periods) {
		a.Notef("can be restored: %s", period)
	}
	if len(s.Plain) > 0 {
		a.Notef("without history at the last base, and so only in the bases: %s", shell.FirstFew(s.Plain))
	}
	var rows [][]string
	for _, r := range s.Runs {
		for _, loss := range r.Losses {
			a.Notef("run %s has a gap in table %s from %s to %s", r.Name, loss.Table, moment.Text(loss.From), moment.Text(loss.To))
		}
		rows = append(rows, []string{r.Name, runState(&r), moment.Text(r.From), moment.Text(r.To), strconv.Itoa(r.Segments), shell.ByteSize(r.Size)})
	}
	return a.WriteTable([]string{"RUN", "STATE", "FROM", "TO", "SEGMENTS", "SIZE"}, rows)
}

func runState(r *archive.RunStatus) string {
	switch {
	case r.Damage != "":
		return "damaged"
	case r.Segments == 0:
		return "no-base-yet"
	case r.Partial:
		return "tables-behind"
	case r.Closed:
		return "closed"
	}
	return "open"
}

// describePeriods returns a text for each period, the newest first.
func describePeriods(periods []archive.Period) (texts []string) {
	for _, p := range slices.Backward(periods) {
		texts = append(texts, "from "+moment.Text(p.From)+" to "+moment.Text(p.To))
	}
	return texts
}
