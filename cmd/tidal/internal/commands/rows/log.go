package rows

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
)

func (a *app) rowsLogCommand() *cli.Command {
	return &cli.Command{
		Name:      "log",
		Usage:     "print when the rows of a history table were changed, and by whom",
		UsageText: "tidal rows log TABLE [KEY] [--prefix P] [--since MOMENT] [--until MOMENT] [--client NAME] [-o wide|json|ndjson]",
		Description: "Prints a line for each revision, oldest first. With KEY, -o wide or -o ndjson it prints a line for each changed row,\n" +
			"with its value. The log goes back for the table's retention, which `tidal tables history` sets.\n\n" + console.MomentsText,
		Flags: append(console.RowFlags(), console.FormatFlag(console.FormatTable, console.FormatWide, console.FormatJSON, console.FormatLines),
			&cli.StringFlag{Name: "prefix", Usage: "only keys that begin with `P`"},
			&cli.StringFlag{Name: "since", Usage: "only the changes after this `MOMENT`", DefaultText: "all that the table has"},
			&cli.StringFlag{Name: "until", Usage: "only the changes up to this `MOMENT`", DefaultText: "now"},
			&cli.StringFlag{Name: "client", Usage: "only the changes by the client with this `NAME`"},
		),
		Action: a.rowsLog,
	}
}

func (a *app) rowsLog(c *cli.Context) error {
	table, key, err := keyOrPrefix(c)
	if err != nil {
		return err
	}
	since, err := console.Moment(c, "since")
	if err != nil {
		return err
	}
	until, err := console.Moment(c, "until")
	if err != nil {
		return err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	p := a.newLogPrinter(console.Format(c), key != "")
	p.client = c.String("client")
	r := logReader{client: cl, notes: a, table: table, o: client.LogOptions{Key: key, Prefix: c.String("prefix"), KeysOnly: p.summarizes}}
	if c.IsSet("since") {
		err = r.beginAfter(c.Context, since)
	}
	if err == nil {
		r.until, err = until.Resolve(c.Context, cl, table)
	}
	if err == nil {
		err = r.each(c.Context, p.add)
	}
	if err == nil || p.lines.began || len(p.lines.cells) > 0 { // the lines before an error are right
		err = cmp.Or(err, p.finish())
	}
	if err != nil {
		return fmt.Errorf("read the log of table %s: %w", table, err)
	}
	return nil
}

// logReader reads a table's log up to a version.
type logReader struct {
	client *client.Client
	table  string
	o      client.LogOptions
	until  api.Moment
	notes  phrase.Notes
}

// beginAfter skips the changes up to a moment. A time before the table's history skips none.
func (r *logReader) beginAfter(ctx context.Context, since moment.Moment) error {
	begin, err := since.Resolve(ctx, r.client, r.table)
	if api.CodeOf(err) == api.CodeCompacted {
		r.notes.Notef("the log is shown from its beginning, which is later than --since")
		return nil
	}
	r.o.After = begin.Version.String()
	return err
}

// each calls f for the revisions in order. A large one comes in several parts.
func (r *logReader) each(ctx context.Context, f func(*api.LogRevision) error) error {
	for o, last := r.o, r.until.Version; ; {
		page, err := r.client.Log(ctx, r.table, o)
		if err != nil {
			return err
		}
		if page.Version.Table != last.Table {
			return fmt.Errorf("version %s is not of this table, which is at %s", last, page.Version)
		}
		if o.After == "" && page.Oldest.Index > 1 {
			r.notes.Notef("the table's history begins after version %s", page.Oldest)
		}
		for i := range page.Revisions {
			if page.Revisions[i].Version.Index > last.Index {
				return nil
			}
			if err = f(&page.Revisions[i]); err != nil {
				return err
			}
		}
		if next, whole := api.ParsePosition(page.Next); page.Next == "" || (whole && next.Index >= last.Index) {
			return nil
		}
		o.After = page.Next
	}
}

// logPrinter prints a line for each revision, or for each change.
type logPrinter struct {
	revisions []api.LogRevision // These wait for the end of -o json.

	a          *app
	format     string
	client     string // "": all
	summarizes bool
	lines      blockTable

	// The revision that is being counted:
	first         *api.LogRevision
	puts, deletes int
}

func (a *app) newLogPrinter(format string, oneKey bool) *logPrinter {
	p := &logPrinter{a: a, format: format, summarizes: format == console.FormatTable && !oneKey}
	p.lines = blockTable{a: a, headings: []string{"VERSION", "TIME", "CLIENT", "CHANGE", "KEY", "VALUE"}}
	if p.summarizes {
		p.lines.headings = []string{"VERSION", "TIME", "CLIENT", "PUTS", "DELETES", "FIRST KEY"}
	}
	return p
}

func (p *logPrinter) add(r *api.LogRevision) error {
	if p.client != "" && r.Client != p.client {
		return nil
	}
	if p.summarizes {
		return p.count(r)
	}
	for i := range r.Changes {
		if err := p.addChange(r, &r.Changes[i]); err != nil {
			return err
		}
	}
	return nil
}

func (p *logPrinter) addChange(r *api.LogRevision, c *api.LogChange) error {
	single := api.LogRevision{Version: r.Version, Time: r.Time, Client: r.Client, Changes: []api.LogChange{*c}}

	switch {
	case p.format == console.FormatJSON:
		p.revisions = append(p.revisions, single)
		return nil
	case p.format == console.FormatLines:
		line, err := json.Marshal(single)
		if err == nil {
			_, err = fmt.Fprintln(p.a.Stdout, escape.JSON(string(line)))
		}
		return err
	case c.Deleted:
		return p.addLine(r, "delete", shownKey(c.Key, p.format), "-")
	}
	return p.addLine(r, "put", shownKey(c.Key, p.format), shownValue(c.Value, p.a.showsWholeValues(p.format)))
}

func (p *logPrinter) addLine(r *api.LogRevision, cells ...string) error {
	who := r.Client
	if who == "" && !r.Time.IsZero() {
		who = "(expiry)"
	}
	return p.lines.add(append([]string{r.Version.String(), moment.Text(r.Time), phrase.OrDash(who)}, cells...)...)
}

// count adds a part of a revision to its line.
func (p *logPrinter) count(r *api.LogRevision) error {
	if p.first == nil || p.first.Version != r.Version {
		if err := p.endCount(); err != nil {
			return err
		}
		p.first = r
		p.puts = 0
		p.deletes = 0
	}
	for i := range r.Changes {
		if r.Changes[i].Deleted {
			p.deletes++
		} else {
			p.puts++
		}
	}
	return nil
}

func (p *logPrinter) endCount() error {
	if p.first == nil {
		return nil
	}
	return p.addLine(p.first, strconv.Itoa(p.puts), strconv.Itoa(p.deletes), shownKey(p.first.Changes[0].Key, p.format))
}

func (p *logPrinter) finish() error {
	if p.format == console.FormatJSON {
		return p.a.WriteJSON(map[string][]api.LogRevision{"revisions": append([]api.LogRevision{}, p.revisions...)})
	}
	if err := p.endCount(); err != nil || p.format == console.FormatLines {
		return err
	}
	return p.lines.flush()
}

func atFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "read a history table as it was at this `MOMENT`"}
}

func expiryFlag() cli.Flag {
	return &cli.BoolFlag{Name: "expiry", Usage: "also show the row's lease, its TTL and the time that is left"}
}

// resolve returns a table's version at a moment, and tells it unless the user has named it.
func (a *app) resolve(ctx context.Context, cl *client.Client, table string, m moment.Moment) (api.Version, error) {
	found, err := m.Resolve(ctx, cl, table)
	switch {
	case err != nil, m.Version != api.Version{}:
	case m.IsTime():
		a.Notef("table %s at version %s, of %s", table, found.Version, moment.Text(found.Time))
	default:
		a.Notef("table %s at version %s", table, found.Version)
	}
	return found.Version, err
}

// expiryOut is the lease of a row. All fields are absent for a permanent row.
type expiryOut struct {
	Lease     api.LeaseID `json:"lease,omitzero"`
	TTL       *int64      `json:"ttl_seconds,omitempty"` // absent once the lease has ended
	Remaining *int64      `json:"remaining_seconds,omitempty"`
}

func (e *expiryOut) cells() []string {
	switch {
	case e.Lease == 0:
		return []string{"-", "-", "-"}
	case e.TTL == nil:
		return []string{e.Lease.String(), "-", "ended"}
	}
	return []string{e.Lease.String(), fmt.Sprintf("%ds", *e.TTL), fmt.Sprintf("%ds", *e.Remaining)}
}

// readAt reads a row of a history table at a moment, with its lease if that is wanted.
func (a *app) readAt(c *cli.Context, cl *client.Client, table, key string, at moment.Moment) (client.Row, *expiryOut, error) {
	o := client.ScanOptions{From: key, Limit: 1, Local: c.String("consistency") == "local"}
	var err error
	if c.IsSet("at") {
		o.At, err = a.resolve(c.Context, cl, table, at)
	} else {
		o.At, err = cl.CurrentVersion(c.Context, table)
	}
	if err != nil {
		return client.Row{}, nil, err
	}
	page, err := cl.Page(c.Context, table, o)
	if err != nil {
		return client.Row{}, nil, err
	}
	if len(page.Rows) == 0 || page.Rows[0].Key != key {
		return client.Row{}, nil, &api.Error{Code: api.CodeRowNotFound, Message: fmt.Sprintf("the table %s has no row with this key at version %s", table, o.At)}
	}
	found := &page.Rows[0]
	row := client.Row{Value: found.Value, Size: int64(len(found.Value)), Version: found.Version, Node: page.Node}
	if !c.Bool("expiry") {
		return row, nil, nil
	}
	expiry, err := expiryOf(c.Context, cl, table, found.Lease)
	return row, expiry, err
}

func expiryOf(ctx context.Context, cl *client.Client, table string, id api.LeaseID) (*expiryOut, error) {
	if id == 0 {
		return &expiryOut{}, nil
	}
	lease, err := cl.Lease(ctx, table, id)
	if api.CodeOf(err) == api.CodeLeaseNotFound {
		return &expiryOut{Lease: id}, nil
	}
	return &expiryOut{Lease: id, TTL: &lease.TTL, Remaining: &lease.Remaining}, err
}
