package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup/archive"
	"tidal/node/backup/health"
	"tidal/node/backup/moment"
	"tidal/node/backup/storage"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
)

// defaultMaxAge is the age from which an archive counts as dead.
const defaultMaxAge = "15m"

func (a *app) backupStatusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "show how far an archive reaches",
		UsageText: "tidal backup status ARCHIVE [--max-age DURATION] [--newest] [--acknowledge]",
		Description: "Lists the runs of an archive and the periods that can be restored. It needs neither the cluster nor the private key.\n" +
			"The exit code is 10 if a restore of the archive's end would miss an object, if the archiver has reported\n" +
			"a fault, or if the restore would lack writes that are older than --max-age. It is also 10 if an earlier run is\n" +
			"damaged, unless you give --newest.\n\n" +
			"After a run has vanished, or the cluster went back in time, the exit code is 10 until you give --acknowledge.",
		Flags: append(bucketFlags(), console.OutputFlag(), newestFlag(),
			&cli.BoolFlag{Name: "acknowledge", Usage: "record in the archive that you have seen its losses, which ends the exit code 10 and the alert"},
			&cli.StringFlag{Name: "max-age", Usage: "fail if the archive lacks writes that are older than `DURATION`", Value: defaultMaxAge}),
		Action: a.backupStatus,
	}
}

func newestFlag() cli.Flag {
	return &cli.BoolFlag{Name: "newest", Usage: "leave out the runs of an archive that a later run has replaced"}
}

func (a *app) backupStatus(c *cli.Context) error {
	args, err := console.Args(c, "ARCHIVE")
	if err != nil {
		return err
	}
	maxAge := console.Duration(c, "max-age")
	if maxAge <= 0 {
		return console.BadDuration(c, "max-age", "a positive duration such as 5m")
	}
	from, err := a.readStorage(c)
	if err != nil {
		return err
	}
	found, err := from.ListArchive(c.Context, args[0])
	if err != nil {
		return err
	}
	status, err := found.Status()
	if err != nil {
		return storage.Explain(err)
	}
	if err = a.writeStatus(&status, console.Format(c)); err != nil {
		return err
	}
	if err = a.reportLosses(c, found, &status); err != nil {
		return err
	}
	return cmp.Or(health.Check(&status, maxAge), lossError(c, &status))
}

// lossError fails for what a healthy archive lacks, unless the operator has acknowledged it.
func lossError(c *cli.Context, status *archive.Status) error {
	if len(status.Losses) == 0 || c.Bool("acknowledge") {
		return nil
	}
	return fault.WithCode(fault.Degraded, errors.New("the archive has a loss that nobody has acknowledged"))
}

// reportLosses names the losses of an archive, and carries --acknowledge out.
func (a *app) reportLosses(c *cli.Context, found *archive.Archive, status *archive.Status) error {
	for _, loss := range status.Losses {
		if !c.Bool("acknowledge") {
			a.Notef("warning: %s", loss)
			continue
		}
		if err := found.Acknowledge(c.Context, loss); err != nil {
			return storage.Explain(fmt.Errorf("acknowledge the loss: %w", err))
		}
		a.Notef("acknowledged: %s", loss)
	}
	if len(status.Losses) == 0 || c.Bool("acknowledge") {
		return nil
	}
	acknowledge := commandLineOf(c).forCommand("status").with("acknowledge")
	// Notef would wrap the command on a terminal.
	_, err := fmt.Fprintln(a.Stderr, escape.Lines("see docs/reference/backups.md#losses, and then run `"+acknowledge.String()+"`"))
	return err
}

func (a *app) noteDropped(t archive.Dropped) {
	a.Notef("table %s was dropped; its last moment is %s", t.Table, moment.Text(t.Last))
}

func (a *app) verifyArchive(c *cli.Context, from *storage.Storage, found *archive.Archive) error {
	progress := a.NewProgressLine()
	status, err := found.Verify(c.Context, a.readOptions(from, progress))
	progress.End()
	if err != nil {
		return storage.Explain(err)
	}
	if err = a.writeStatus(&status, console.Format(c)); err != nil {
		return err
	}
	if err = a.reportLosses(c, found, &status); err != nil {
		return err
	}
	return cmp.Or(health.CheckVerified(&status, from.Newest), lossError(c, &status))
}

func (a *app) writeStatus(s *archive.Status, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(s)
	}
	if !s.Stored.IsZero() {
		a.Notef("cluster %s is stored up to %s, %s ago", s.Cluster, moment.Text(s.Stored), max(time.Since(s.Stored), 0).Round(time.Second))
	}
	if s.Cause != "" {
		a.Notef("%s", s.Explanation())
	}
	for _, period := range describePeriods(s.Periods) {
		a.Notef("can be restored: %s", period)
	}
	for _, dropped := range s.Dropped {
		a.noteDropped(dropped)
	}
	var rows [][]string
	for _, r := range s.Runs {
		for _, loss := range r.Losses {
			a.Notef("run %s has a gap in table %s from %s to %s", r.Name, loss.Table, moment.Text(loss.From), moment.Text(loss.To))
		}
		rows = append(rows, []string{r.Name, runState(&r), moment.Text(r.From), moment.Text(r.To), strconv.Itoa(r.Segments), bytesize.Text(r.Size)})
	}
	return a.WriteTable([]string{"RUN", "STATE", "FROM", "TO", "SEGMENTS", "SIZE"}, rows)
}

func runState(r *archive.RunStatus) string {
	switch {
	case r.Damage != "":
		return "damaged"
	case r.Unreadable != "":
		return "unreadable"
	case r.Future:
		return "future"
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
