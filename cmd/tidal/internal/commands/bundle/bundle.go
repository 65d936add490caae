package bundle

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/inquiry"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/plural"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal debug bundle`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "bundle",
		Usage:     "collect every node's status, metrics, configuration, log and profiles for a bug report",
		UsageText: "tidal debug bundle FILE",
		Description: "FILE is a new .tar.gz, or - for stdout. It names nodes, tables, clients and their addresses. It has no keys or values\n" +
			"of rows, no tokens and no private keys. The command needs the role admin, and ends within 30 seconds. If something\n" +
			"is missing, the file says what, and the exit code is 10.",
		Flags:  console.ConnectFlags(),
		Action: a.bundle,
	}
}

func (a *app) bundle(c *cli.Context) error {
	q, err := a.Open(c, "FILE")
	if err != nil {
		return err
	}
	defer q.Client.Close()
	path := q.Args[0]
	out, finish, err := a.create(path)
	if err != nil {
		return err
	}
	contents, missing, err := inquiry.CollectBundle(c.Context, q.Client, a.Version, a)
	if err == nil {
		err = inquiry.WriteBundle(out, contents)
	}
	if err = finish(err); err != nil {
		return err
	}
	a.Notef("the bundle has %s; read its README.txt before you send it", plural.Count(len(contents), "file"))
	if len(missing) > 0 {
		return fault.WithCode(fault.Degraded, fmt.Errorf("the bundle lacks %s, which README.txt lists; the first is of %s", plural.Count(len(missing), "part"), missing[0]))
	}
	return nil
}

// create opens the output. finish gives a file its name, or removes it after a failure.
func (a *app) create(path string) (_ io.Writer, finish func(failure error) error, _ error) {
	if path == "-" {
		return a.Stdout, func(failure error) error { return failure }, nil
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fault.WithHint(fault.WithCode(fault.Refused, cmp.Or(err, fmt.Errorf("%s exists", path))), "name a new file")
	}
	draft, err := files.NewDraft(filepath.Dir(path), ".tidal-bundle-*")
	if err != nil {
		return nil, nil, fault.WithCode(fault.Config, fmt.Errorf("create %s: %w", path, err))
	}
	return draft, func(failure error) error {
		if failure == nil {
			failure = draft.Sync()
		}
		return draft.Finish(path, failure)
	}, nil
}
