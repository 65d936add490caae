package bundle

import (
	"archive/tar"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// collectTime is the time for the whole cluster, whatever its nodes do.
const collectTime = 25 * time.Second

// folder holds all files of the archive.
const folder = "tidal-bundle/"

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
	contents, missing, err := a.collect(c.Context, q.Client)
	if err == nil {
		err = writeArchive(out, contents)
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

// collect returns the files of the bundle, and a line for each thing that it lacks.
func (a *app) collect(ctx context.Context, cl *client.Client) (contents []file, missing []string, _ error) {
	end := time.Now().Add(collectTime)
	overview, err := cl.Overview(ctx, inquiry.AllTables())
	if err != nil {
		return nil, nil, fmt.Errorf("ask for the status: %w", err)
	}
	status, err := json.MarshalIndent(overview.Status, "", "  ")
	if err != nil {
		return nil, nil, err
	}
	members := overview.Status.Members
	if len(members) == 0 { // the node is in no cluster yet
		members = []api.Member{{Node: overview.Status.Node, Address: cl.Endpoints()[0]}}
	}
	a.Notef("profiling %s for %d s", plural.Count(len(members), "node"), profileSeconds)
	answers := inquiry.AskEach(ctx, members, time.Until(end), func(ctx context.Context, node, address string) ([]file, error) {
		return collectNode(ctx, cl, node, address)
	})
	for _, answer := range answers {
		if api.CodeOf(answer.Err) == api.CodeForbidden {
			return nil, nil, api.AsError(answer.Err)
		}
		contents = append(contents, answer.Value...)
		if answer.Err == nil {
			continue
		}
		for line := range strings.SplitSeq(answer.Err.Error(), "\n") {
			missing = append(missing, "node "+answer.Node+": "+line)
		}
	}
	head := []file{{"README.txt", a.readme(overview, missing)}, {"status.json", status}}
	return append(head, contents...), missing, ctx.Err()
}

func (a *app) readme(o *api.Overview, missing []string) []byte {
	var text strings.Builder
	fmt.Fprintf(&text, "Bundle of cluster %s, made by tidal %s at %s.\n\n", o.Status.Cluster, a.Version, phrase.TimeText(o.At))
	text.WriteString("It names nodes, tables, clients, addresses, certificates and the paths of files.\n" +
		"It has no keys or values of rows, no tokens and no private keys. `go tool pprof FILE` opens a profile.\n")
	section := func(heading string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&text, "\n%s:\n- %s\n", heading, strings.Join(lines, "\n- "))
		}
	}

	// A bundle is meant for strangers, and the reason for a pause may quote an operator's command with its secrets.
	if o.Roll != nil {
		o.Roll.Why = "the bundle leaves the reason out"
	}

	var problems []string
	for _, f := range o.Findings() {
		problems = append(problems, f.Text)
	}
	section("Problems", problems)
	section("Missing from this bundle", missing)
	return []byte(escape.Lines(text.String()))
}

func writeArchive(out io.Writer, contents []file) error {
	compressed := gzip.NewWriter(out)
	archive := tar.NewWriter(compressed)
	now := time.Now()
	for _, f := range contents {
		err := archive.WriteHeader(&tar.Header{Name: folder + f.name, Mode: 0o600, Size: int64(len(f.content)), ModTime: now})
		if err == nil {
			_, err = archive.Write(f.content)
		}
		if err != nil {
			return fmt.Errorf("write the bundle: %w", err)
		}
	}
	if err := errors.Join(archive.Close(), compressed.Close()); err != nil {
		return fmt.Errorf("write the bundle: %w", err)
	}
	return nil
}
