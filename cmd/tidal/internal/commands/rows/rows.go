package rows

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/shelltext"
	"tidal/node/load"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal rows`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "rows",
		Usage: "read and write rows",
		Subcommands: []*cli.Command{
			{
				Name:      "put",
				Usage:     "write a row",
				UsageText: "tidal rows put TABLE KEY VALUE|- [--ttl DURATION]",
				Description: "Prints the row's new version. If VALUE is -, the value is read from stdin unchanged. In a history table,\n" +
					"--ttl or --lease makes the row expire; a put with neither makes it permanent again.\n\n" + conditionsText,
				Flags: slices.Concat(console.RowFlags(), conditionFlags(), []cli.Flag{
					console.OutputFlag(), console.TTLFlag("delete the row after this `DURATION`, as 30s"),
					&cli.StringFlag{Name: "lease", Usage: "delete the row when the lease with this `ID` ends"},
				}),
				Action: a.rowsPut,
			},
			{
				Name:      "get",
				Usage:     "print a row's value, byte for byte",
				UsageText: "tidal rows get TABLE KEY [--at MOMENT] [--expiry] [-o wide|json] [--consistency local]",
				Description: "On a terminal, control characters are escaped, and a newline follows a value that does not end with one.\n" +
					"-o wide and -o json add the row's version, for --if-match. A binary value is then quoted, or base64 in\n" +
					"JSON. --expiry implies -o wide.\n\n" + console.MomentsText,
				Flags:  append(console.RowFlags(), atFlag(), expiryFlag(), console.ConsistencyFlag(), console.FormatFlag(console.FormatTable, console.FormatWide, console.FormatJSON)),
				Action: a.rowsGet,
			},
			{
				Name:        "show",
				Usage:       "print a row's version and size",
				UsageText:   "tidal rows show TABLE KEY [--at MOMENT] [--expiry] [--consistency local]",
				Description: console.MomentsText,
				Flags:       append(console.RowFlags(), atFlag(), expiryFlag(), console.ConsistencyFlag(), console.OutputFlag()),
				Action:      a.rowsHead,
			},
			{
				Name:      "remove",
				Usage:     "delete a row; a missing row is no error",
				UsageText: "tidal rows remove TABLE KEY\ntidal rows remove TABLE --prefix P [--yes]",
				Description: "--prefix deletes any number of rows. In a history table that is atomic if one request takes them: up to 50,000\n" +
					"rows. Otherwise it lists the keys and deletes them in batches, and says so first if it needs several. After an\n" +
					"interruption, repeat it. In a table without history nothing can undo that, so it asks first.\n\n" + conditionsText,
				Flags: slices.Concat(console.RowFlags(), conditionFlags(), []cli.Flag{
					&cli.StringFlag{Name: "prefix", Usage: "delete all rows whose keys begin with `P`"},
					&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation of --prefix in a table without history"},
				}),
				Action: a.rowsDelete,
			},
			a.rowsListCommand(),
			a.rowsWatchCommand(),
			a.rowsLogCommand(),
			a.rowsRevertCommand(),
			a.rowsTxnCommand(),
			a.rowsLoadCommand(),
		},
	}
}

const conditionsText = "--if-match requires one of the given versions, or with * an existing row. --if-none-match '*' requires\n" +
	"that the row does not exist. If a condition fails, nothing changes and the exit code is 7. With\n" +
	"--idempotency-key, a repeated command takes effect only once."

// conditionFlags returns the flags for conditional and idempotent writes.
func conditionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "if-match", Usage: "require this `VERSION` or revision, as put, show and get -o wide print it, or * for any (may be repeated)"},
		&cli.StringFlag{Name: "if-none-match", Usage: "with `*`, require that the row does not exist"},
		idempotencyFlag(),
	}
}

func idempotencyFlag() cli.Flag {
	return &cli.StringFlag{Name: "idempotency-key", Usage: "`KEY` that makes this write safe to repeat for 15 minutes"}
}

// writeOptions reads those of conditionFlags, --ttl and --lease that the command has.
func writeOptions(c *cli.Context) (o client.WriteOptions, err error) {
	for _, tag := range c.StringSlice("if-match") {
		if tag == "*" {
			o.IfExists = true
			continue
		}
		v, ok := moment.ParseVersion(tag)
		if !ok {
			return o, fault.WithHint(fault.Usagef("--if-match: %q is not a row version or a revision", tag), "`tidal rows show TABLE KEY` prints the version, as in 2-1f3")
		}
		o.IfMatch = append(o.IfMatch, v)
	}
	switch none := c.String("if-none-match"); {
	case !c.IsSet("if-none-match"):
	case none == "*":
		o.IfAbsent = true
	default:
		return o, fault.WithHint(fault.Usagef("--if-none-match: %q is not *", none), "a write supports only *, which requires that the row does not exist")
	}
	if o.IfAbsent && c.IsSet("if-match") {
		return o, fault.Usagef("--if-match and --if-none-match exclude each other")
	}
	o.Key = c.String("idempotency-key")
	if len(o.Key) > api.MaxIdem {
		return o, fault.Usagef("--idempotency-key has 1 to %d bytes", api.MaxIdem)
	}
	switch {
	case c.IsSet("lease") && c.IsSet("ttl"):
		err = fault.Usagef("--ttl and --lease exclude each other")
	case c.IsSet("lease"):
		o.Lease, err = console.ParseLease("--lease", c.String("lease"))
	default:
		o.TTL, err = console.TTL(c)
	}
	return o, err
}

// rowOut is the output of put, get and head.
type rowOut struct {
	Table     string  `json:"table"`
	Key       string  `json:"key"`
	KeyBase64 []byte  `json:"key_base64,omitempty"` // beside an empty Key, if the key is not UTF-8
	ETag      string  `json:"etag"`
	Version   string  `json:"version"` // the ETag without its quotes, as in the HTTP API
	Size      *int64  `json:"size,omitempty"`
	Node      string  `json:"node,omitempty"`
	Owner     string  `json:"owner,omitempty"`
	Lag       *uint64 `json:"lag,omitempty"`

	*expiryOut // nil unless it is wanted

	Value  *string `json:"value,omitempty"`        // for valid UTF-8
	Base64 []byte  `json:"value_base64,omitempty"` // for other values
}

// setValue sets Value or Base64.
func (r *rowOut) setValue(value []byte) {
	if text := string(value); utf8.ValidString(text) {
		r.Value = &text
	} else {
		r.Base64 = value
	}
}

// namedRow returns the output for a row's name and version.
func namedRow(table, key string, v api.Version) rowOut {
	out := rowOut{Table: table, Key: key, ETag: api.ETag(v), Version: v.String()}
	if !utf8.ValidString(key) {
		out.Key = ""
		out.KeyBase64 = []byte(key)
	}
	return out
}

// newRowOut describes a row that was read.
func newRowOut(table, key string, row *client.Row) rowOut {
	out := namedRow(table, key, row.Version)
	out.Node = row.Node
	out.Owner = row.Owner
	if row.Size >= 0 {
		out.Size = &row.Size
	}
	if row.Owner == "" && row.Lag != api.UnknownLag { // a local read
		out.Lag = &row.Lag
	}
	return out
}

// rowTable prints a row's metadata as a table. more is the optional value column.
func (a *app) rowTable(out *rowOut, more ...string) error {
	size := "-"
	lag := "-"
	if out.Size != nil {
		size = strconv.FormatInt(*out.Size, 10)
	}
	if out.Lag != nil {
		lag = strconv.FormatUint(*out.Lag, 10)
	}
	headings := []string{"VERSION", "SIZE", "NODE", "OWNER", "LAG"}
	cells := []string{out.Version, size, phrase.OrDash(out.Node), phrase.OrDash(out.Owner), lag}
	if out.expiryOut != nil {
		headings = append(headings, "LEASE", "TTL", "LEFT")
		cells = append(cells, out.cells()...)
	}
	if len(more) > 0 {
		headings = append(headings, "VALUE")
	}
	return a.WriteTable(headings, [][]string{append(cells, more...)})
}

func (a *app) rowsPut(c *cli.Context) error {
	args, err := rowArgs(c, "VALUE|-")
	if err != nil {
		return err
	}
	value := []byte(args[2])
	if args[2] == "-" {
		if value, err = io.ReadAll(io.LimitReader(files.InterruptibleReader(c.Context, a.Stdin), api.MaxValue+1)); err != nil {
			return fmt.Errorf("read the value from stdin: %w", err)
		}
	}
	if len(value) > api.MaxValue {
		return fault.WithHint(fmt.Errorf("the row's value is too large: the limit is %d bytes", api.MaxValue), "split the value over several rows")
	}
	o, err := writeOptions(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = moment.CompleteVersions(c.Context, cl, args[0], o.IfMatch); err != nil {
		return err
	}
	v, err := cl.Put(c.Context, args[0], args[1], value, o)
	if err != nil {
		return fmt.Errorf("put %s/%s: %w", args[0], args[1], err)
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(namedRow(args[0], args[1], v))
	}
	text := "the row is stored, as version " + v.String()
	if !console.IsTerminal(a.Stdout) {
		text = api.ETag(v) // scripts compare it with the header ETag
	}
	_, err = io.WriteString(a.Stdout, text+"\n")
	return err
}

func (a *app) rowsGet(c *cli.Context) error {
	format := console.Format(c)
	if format == console.FormatTable && c.Bool("expiry") {
		format = console.FormatWide
	}
	out, row, err := a.readRow(c, (*client.Client).Get)
	if err != nil {
		return err
	}
	switch {
	case row.Lag == api.UnknownLag:
		a.Notef("node %s follows no owner of table %s, so its lag is unknown", row.Node, out.Table)
	case row.Lag > 0:
		a.Notef("node %s lacks %s of table %s", row.Node, plural.Count(row.Lag, "entry"), out.Table)
	}
	switch format {
	case console.FormatTable:
		return a.writeValue(row.Value)
	case console.FormatWide:
		return a.rowTable(&out, escape.Printable(string(row.Value)))
	}
	out.setValue(row.Value)
	return a.WriteJSON(out)
}

// writeValue prints a value. A file or a pipe gets exactly its bytes. A terminal must not obey
// what a writer has put into a row, and needs the end of the line, because the next prompt would overwrite the value.
func (a *app) writeValue(value []byte) error {
	if !console.IsTerminal(a.Stdout) {
		_, err := a.Stdout.Write(value)
		return err
	}

	betweenTabs := strings.Split(strings.TrimSuffix(string(value), "\n"), "\t")
	for i, text := range betweenTabs {
		betweenTabs[i] = escape.Lines(text)
	}
	_, err := io.WriteString(a.Stdout, strings.Join(betweenTabs, "\t")+"\n")
	return err
}

func (a *app) rowsHead(c *cli.Context) error {
	out, _, err := a.readRow(c, (*client.Client).Head)
	if err != nil {
		return err
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(out)
	}
	return a.rowTable(&out)
}

func (a *app) rowsDelete(c *cli.Context) error {
	if c.IsSet("prefix") {
		return a.rowsDeletePrefix(c)
	}
	args, err := rowArgs(c)
	if err != nil {
		return err
	}
	o, err := writeOptions(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := moment.CompleteVersions(c.Context, cl, args[0], o.IfMatch); err != nil {
		return err
	}
	if err := cl.Delete(c.Context, args[0], args[1], o); err != nil {
		return fmt.Errorf("delete %s/%s: %w", args[0], args[1], err)
	}
	if prefix, _, starred := strings.Cut(args[1], "*"); starred {
		a.Notef("note: * is no pattern, so only a row with exactly this key is removed; --prefix %s removes the rows that begin so", shelltext.Quote(prefix))
	}
	return nil
}

// readRow is the common part of get and head. read is the client's method.
func (a *app) readRow(
	c *cli.Context,
	read func(cl *client.Client, ctx context.Context, table, key string, o client.ReadOptions) (client.Row, error),
) (out rowOut, row client.Row, _ error) {
	args, err := rowArgs(c)
	if err != nil {
		return out, row, err
	}
	o, err := console.ReadOptions(c)
	if err != nil {
		return out, row, err
	}
	at, err := console.Moment(c, "at")
	if err != nil {
		return out, row, err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return out, row, err
	}
	defer cl.Close()
	var expiry *expiryOut
	if c.IsSet("at") || c.Bool("expiry") {
		row, expiry, err = a.readAt(c, cl, args[0], args[1], at)
	} else {
		row, err = read(cl, c.Context, args[0], args[1], o)
	}
	if err != nil {
		return out, row, fmt.Errorf("%s %s/%s: %w", c.Command.Name, args[0], args[1], err)
	}
	out = newRowOut(args[0], args[1], &row)
	out.expiryOut = expiry
	if c.IsSet("at") || c.Bool("expiry") {
		out.Lag = nil // a fixed version has none
	}
	return out, row, nil
}

// rowArgs returns the arguments TABLE KEY and more, after checking the first two.
func rowArgs(c *cli.Context, more ...string) ([]string, error) {
	args, err := console.Args(c, append([]string{"TABLE", "KEY"}, more...)...)
	if err != nil {
		return nil, err
	}
	err = errors.Join(api.CheckTable(args[0]), api.CheckKeyBytes(args[1]))
	return args, fault.WithCode(fault.Usage, err)
}

// rowsDeletePrefix is rows remove with --prefix.
func (a *app) rowsDeletePrefix(c *cli.Context) error {
	if c.NArg() > 1 || c.IsSet("if-match") || c.IsSet("if-none-match") {
		return fault.Usagef("--prefix excludes KEY, --if-match and --if-none-match")
	}
	args, err := console.TableArgs(c, "TABLE")
	if err != nil {
		return err
	}
	prefix := c.String("prefix")
	if prefix == "" {
		return fault.WithHint(fault.Usagef("--prefix is empty, which would delete every row"), "`tidal tables remove TABLE` deletes a whole table")
	}
	o, err := writeOptions(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	d, err := cl.DeletePrefix(c.Context, args[0], prefix, client.BatchOptions{Key: o.Key})
	code := api.CodeOf(err)
	switch {
	case code != api.CodeTooLarge && code != api.CodeNoHistory:
	case o.Key != "":
		err = fault.WithHint(err, "without --idempotency-key, the rows are deleted in several requests")
	default:
		if code == api.CodeNoHistory {
			question := fmt.Sprintf("This deletes all rows with prefix %q, and table %s has no history to undo that.", prefix, args[0])
			if err = a.Confirm(c, question, args[0]); err != nil {
				return err
			}
		}
		p := load.PrefixDelete{Client: cl, Table: args[0], Prefix: prefix, Notes: a, Progress: a.NewProgressLine()}
		p.NotesProgress = !console.IsTerminal(a.Stderr)
		d.Deleted, err = p.Run(c.Context, code == api.CodeTooLarge)
	}
	if err != nil {
		return fmt.Errorf("delete the rows of table %s with prefix %q: %w", args[0], prefix, err)
	}
	_, err = fmt.Fprintf(a.Stdout, "deleted %s\n", plural.Count(d.Deleted, "row"))
	return err
}
