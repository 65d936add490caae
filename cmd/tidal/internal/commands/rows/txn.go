package rows

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/backup/moment"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
)

// maxTxnText is the most JSON that a table with the highest limits takes.
const maxTxnText = 2 * api.MaxRequestBytes

func (a *app) rowsTxnCommand() *cli.Command {
	return &cli.Command{
		Name:      "txn",
		Usage:     "change several rows of a history table if conditions hold",
		UsageText: "tidal rows txn TABLE FILE|-",
		Description: "The file is a transaction in JSON:\n\n" +
			`  {"if":   [{"key":"jobs/7","version":"2-1f3"},` + "\n" +
			`            {"key":"results/7","exists":false}],` + "\n" +
			`   "then": [{"key":"jobs/7","delete":true},` + "\n" +
			`            {"key":"results/7","value":"done","ttl":"1h"}],` + "\n" +
			`   "else": [{"key":"jobs/7","get":true}]}` + "\n\n" +
			"A condition has exists, version, created or value. A version may be written as a revision, such as 499.\n" +
			"A get or a delete may have a prefix instead of a key.\n" +
			"The result is printed as JSON. If a condition fails, else runs and the exit code is 7.",
		Flags:  append(console.RowFlags(), idempotencyFlag()),
		Action: a.rowsTxn,
	}
}

func (a *app) rowsTxn(c *cli.Context) error {
	args, err := console.TableArgs(c, "TABLE", "FILE|-")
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
	text, err := a.readTxn(c, args[1])
	if err != nil {
		return fmt.Errorf("read the transaction: %w", err)
	}
	if text, err = moment.RevisionsToVersions(c.Context, cl, args[0], text); err != nil {
		return err
	}
	var t api.Txn
	if err = t.UnmarshalJSON(text); err != nil {
		return fmt.Errorf("read the transaction: %w", err)
	}
	result, err := cl.Txn(c.Context, args[0], t, client.BatchOptions{Key: o.Key})
	if err != nil {
		return fmt.Errorf("transaction on table %s: %w", args[0], err)
	}
	if err = a.WriteJSON(result); err != nil || result.Succeeded {
		return err
	}
	return fault.WithCode(fault.Refused, errors.New("a condition of the transaction does not hold"))
}

func (a *app) readTxn(c *cli.Context, path string) ([]byte, error) {
	in := a.Stdin
	if path != "-" {
		f, failed := os.Open(path)
		if failed != nil {
			return nil, failed
		}
		defer func() { _ = f.Close() }() // it was only read
		in = f
	}
	body, err := io.ReadAll(io.LimitReader(files.InterruptibleReader(c.Context, in), maxTxnText+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > maxTxnText:
		return nil, fmt.Errorf("it is too large: the limit is %d bytes", maxTxnText)
	}
	return usertext.Decode(body), nil
}
