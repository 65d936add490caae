package certs

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/usertext"
)

const maxTokenInput = 16 << 10

// enrolOptions holds the flags of `certs enrol`.
type enrolOptions struct {
	daemon bool
	exec   string
	via    cli.StringSlice
}

func (a *app) enrolCommand() *cli.Command {
	opts := &enrolOptions{}
	return &cli.Command{
		Name:      "enrol",
		Usage:     "get an application's certificate with a token, or renew it",
		UsageText: "tidal certs enrol [TOKEN|-] --dir DIR [--daemon] [--exec COMMAND] [--via URL]",
		Description: "With a token it creates a key, and writes tls.key, tls.crt and bundle.crt. - reads the token from stdin, which keeps it\n" +
			"out of the process list. Without a token it renews the certificate if that is due, also after its expiry. The Go client\n" +
			"and tidal's commands renew such a folder by themselves; for other programs keep --daemon running.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: flagDir, Usage: "`DIR` for the key and the certificates"},
			&cli.BoolFlag{
				Name:        "daemon",
				Usage:       "keep running, and renew whenever it is due",
				Destination: &opts.daemon,
			},
			&cli.StringFlag{
				Name:        "exec",
				Usage:       "shell `COMMAND` to run after the certificate or the bundle has changed",
				Destination: &opts.exec,
			},
			&cli.StringSliceFlag{
				Name:        "via",
				Usage:       "also renew at this `URL`, after all addresses have changed (may be repeated)",
				Destination: &opts.via,
			},
			console.OutputFlag(),
		},
		Action: inDir(func(c *cli.Context, dir string) error { return a.enrol(c, opts, dir) }),
	}
}

// tokenArgument returns the token in the command's only argument, as text and decoded. If the
// argument is "-", it reads the token from stdin.
func (a *app) tokenArgument(c *cli.Context) (string, api.TokenOrder, error) {
	args, err := console.Args(c, "TOKEN|-")
	if err != nil {
		return "", api.TokenOrder{}, err
	}
	text := args[0]
	if text == "-" {
		if text, err = files.Interruptible(c.Context, a.readToken); err != nil {
			return "", api.TokenOrder{}, fmt.Errorf("read the token: %w", err)
		}
	}
	o, err := client.ReadToken(text)
	return text, o, fault.WithHint(fault.WithCode(fault.Usage, err), "give the whole line that `tidal certs token` prints, or - to read it from stdin")
}

func (a *app) readToken() (string, error) {
	in := io.LimitReader(a.Stdin, maxTokenInput)
	if !console.IsTerminal(a.Stdin) {
		text, err := io.ReadAll(in)
		return string(usertext.Decode(text)), err
	}
	a.Notef("paste the token, and press Enter")
	line, err := bufio.NewReader(in).ReadString('\n')
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return line, err
}

// folderError attaches the exit code ExitConfig to a file system error, and returns other errors
// unchanged.
func folderError(err error) error {
	if _, file := errors.AsType[*fs.PathError](err); file {
		return fault.WithCode(fault.Config, err)
	}
	return err
}

func (a *app) enrol(c *cli.Context, opts *enrolOptions, dir string) error {
	folder := client.Folder{Dir: dir, Endpoints: opts.via.Value(), Dial: a.Dial}
	for _, endpoint := range folder.Endpoints {
		if u, err := url.Parse(endpoint); err != nil || u.Scheme != "https" || u.Port() == "" {
			return fault.WithHint(fault.Usagef("certs enrol: --via is %q", endpoint), "write it as https://HOST:PORT")
		}
	}
	f := newFolderWatch(a, folder, opts.exec)
	held, err := a.enrolOnce(c, folder)
	// A daemon that already has a certificate carries on after an error, because the cluster may
	// just be down at the moment.
	carriesOn := opts.daemon && held.Identity != ""
	if err != nil && !carriesOn {
		return folderError(err)
	}
	if opts.daemon {
		return f.run(c.Context, held, err)
	}
	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(held)
	} else {
		a.Notef("%s", heldText(dir, &held))
	}
	return errors.Join(err, f.notify(c.Context))
}

func (a *app) enrolOnce(c *cli.Context, folder client.Folder) (client.Credentials, error) {
	if !c.Args().Present() {
		held, err := folder.Renew(c.Context)
		if held.Identity == "" && errors.Is(err, fs.ErrNotExist) {
			err = fault.WithHint(err, "the first run needs a token: `tidal certs token client NAME=ROLE` prints one")
		}
		if err == nil && held.Unanswered {
			a.Notef("warning: no node has confirmed the key, so the folder is as it was; if the cluster has other addresses, name one with --via; " +
				"after a recovery or a restore, a key that `tidal certs enrolled` does not list needs a new token")
		}
		if errors.Is(err, client.ErrUnreachable) {
			err = fault.WithHint(err, "if the cluster has other addresses, name one with --via")
		}
		return held, err
	}

	token, o, err := a.tokenArgument(c)
	if err != nil {
		return client.Credentials{}, err
	}
	if api.NodeOf(o.Identity) != "" {
		return client.Credentials{}, fault.WithHint(fault.Usagef("the token is for %s, a node", o.Identity), "give it to `tidal join`")
	}

	held, err := folder.Enrol(c.Context, token)
	if held.Replaced != "" {
		a.Notef("the folder's former key %.16s is revoked: a program that has loaded it must load the new files", held.Replaced)
	}
	return held, err
}

func heldText(dir string, held *client.Credentials) string {
	return fmt.Sprintf("%s holds %s: valid until %s, next renewal at %s", dir, held.Identity, phrase.TimeText(held.NotAfter), phrase.TimeText(held.RenewAt))
}
