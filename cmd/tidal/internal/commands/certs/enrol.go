package certs

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/limited"
	"tidal/node/unstable/certrules"
	"tidal/node/unstable/sleep"
)

const (
	maxTokenInput = 16 << 10
	// execTimeout keeps a command that hangs from stopping the renewals.
	execTimeout = 5 * time.Minute
)

func (a *app) enrolCommand() *cli.Command {
	return &cli.Command{
		Name:      "enrol",
		Aliases:   []string{"enroll"},
		Usage:     "get an application's certificate with a token, or renew it",
		UsageText: "tidal certs enrol [TOKEN|-] --dir DIR [--daemon] [--exec COMMAND]",
		Description: "With a token it creates a key, and writes tls.key, tls.crt and bundle.crt. - reads the token from stdin, which keeps it\n" +
			"out of the process list. Without a token it renews the certificate if that is due, also after its expiry. The Go client\n" +
			"and tidal's commands renew such a folder by themselves; for other programs keep --daemon running.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "dir", Usage: "`DIR` for the key and the certificates"},
			&cli.BoolFlag{Name: "daemon", Usage: "keep running, and renew whenever it is due"},
			&cli.StringFlag{Name: "exec", Usage: "shell `COMMAND` to run after the certificate or the bundle has changed"},
			shell.OutputFlag(),
		},
		Action: inDir(a.enrol),
	}
}

// tokenArgument returns the text of the command's only argument, or of stdin for "-", and what the token says.
func (a *app) tokenArgument(c *cli.Context) (string, api.TokenOrder, error) {
	args, err := shell.Args(c, "TOKEN|-")
	if err != nil {
		return "", api.TokenOrder{}, err
	}
	text := args[0]
	if text == "-" {
		if text, err = shell.Interruptible(c.Context, a.readToken); err != nil {
			return "", api.TokenOrder{}, fmt.Errorf("read the token: %w", err)
		}
	}
	o, err := client.ReadToken(text)
	return text, o, shell.WithHint(shell.WithCode(shell.ExitUsage, err), "give the whole line that `tidal certs token` prints, or - to read it from stdin")
}

func (a *app) readToken() (string, error) {
	in := io.LimitReader(a.Stdin, maxTokenInput)
	if !shell.IsTerminal(a.Stdin) {
		text, err := io.ReadAll(in)
		return string(text), err
	}
	a.Notef("paste the token, and press Enter")
	line, err := bufio.NewReader(in).ReadString('\n')
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return line, err
}

// folderError gives the errors of files their exit code.
func folderError(err error) error {
	if _, file := errors.AsType[*fs.PathError](err); file {
		return shell.WithCode(shell.ExitConfig, err)
	}
	return err
}

func (a *app) enrol(c *cli.Context, dir string) error {
	f := &folderWatch{a: a, dir: dir, command: c.String("exec"), seen: publicFiles(dir)}
	held, err := a.enrolOnce(c, dir)
	// A daemon outlasts a cluster that is down when it starts.
	if err != nil && (!c.Bool("daemon") || held.Identity == "") {
		return folderError(err)
	}
	if c.Bool("daemon") {
		return f.run(c.Context, held, err)
	}
	if shell.Format(c) == shell.FormatJSON {
		err = a.WriteJSON(held)
	} else {
		a.Notef("%s", heldText(dir, &held))
	}
	return errors.Join(err, f.notify(c.Context))
}

func (a *app) enrolOnce(c *cli.Context, dir string) (client.Credentials, error) {
	if !c.Args().Present() {
		held, err := client.Renew(c.Context, dir)
		if held.Identity == "" && errors.Is(err, fs.ErrNotExist) {
			err = shell.WithHint(err, "the first run needs a token: `tidal certs token client NAME=ROLE` prints one")
		}
		return held, err
	}
	token, o, err := a.tokenArgument(c)
	if err != nil {
		return client.Credentials{}, err
	}
	if api.NodeOf(o.Identity) != "" {
		return client.Credentials{}, shell.WithHint(shell.Usagef("the token is for %s, a node", o.Identity), "give it to `tidal join`")
	}
	return client.Enrol(c.Context, token, dir)
}

func heldText(dir string, held *client.Credentials) string {
	return fmt.Sprintf("%s holds %s: valid until %s, due at %s", dir, held.Identity, shell.TimeText(held.NotAfter), shell.TimeText(held.RenewAt))
}

// folderWatch runs a command when the files of a folder have changed, whichever process has renewed them.
type folderWatch struct {
	a       *app
	dir     string
	command string // may be ""
	seen    []byte // the files that the program has been told of
}

func publicFiles(dir string) (content []byte) {
	for _, name := range []string{certrules.CertFile, certrules.BundleFile} {
		text, _ := limited.ReadFile(filepath.Join(dir, name), api.MaxTrust) // a missing file differs from any other
		content = append(content, text...)
	}
	return content
}

// notify runs the command if the files have changed since it last succeeded.
func (f *folderWatch) notify(ctx context.Context) error {
	now := publicFiles(f.dir)
	if f.command == "" || bytes.Equal(now, f.seen) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", f.command) //nolint:gosec // the user's own command
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = f.a.Stderr, f.a.Stderr, time.Second
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("the certificate is stored, but --exec failed: %w", err)
	}
	f.seen = now
	return nil
}

// run renews until ctx ends, and prints each change of state once. held and err are the result of the first attempt.
func (f *folderWatch) run(ctx context.Context, held client.Credentials, err error) error {
	var state, problem string
	for {
		if now := heldText(f.dir, &held); held.Identity != "" && now != state {
			state = now
			f.a.Notef("%s", state)
		}
		switch err = errors.Join(err, f.notify(ctx)); {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // a signal is the daemon's usual end
		case err == nil:
			problem = ""
		case err.Error() != problem:
			problem = err.Error()
			f.a.Notef("warning: %s; trying again", problem)
		}
		if !sleep.For(ctx, cmp.Or(held.Interval, time.Minute)) {
			return nil
		}
		held, err = client.Renew(ctx, f.dir)
	}
}
