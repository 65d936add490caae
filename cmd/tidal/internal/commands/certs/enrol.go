package certs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
	"tidal/pki/certrules"
	"tidal/roll/certs/enrolment"
)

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
		return enrolment.FolderError(err)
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

// execTimeout keeps a command that hangs from stopping the renewals.
const execTimeout = 5 * time.Minute

// folderWatch runs the --exec command when a folder's certificate or bundle has changed, whichever
// process changed it. After the command succeeds, a hash of those files is stored in the folder. If
// it fails, the old hash stays, so a later run of tidal tries again.
type folderWatch struct {
	a            *app
	folder       client.Folder
	command      string // may be ""
	notifiedHash string // hash of the files when the command last succeeded
}

func newFolderWatch(a *app, folder client.Folder, command string) *folderWatch {
	f := &folderWatch{a: a, folder: folder, command: command}
	if command == "" {
		return f
	}
	f.notifiedHash = string(readRegular(f.hashFile()))
	if f.notifiedHash == "" {
		f.remember(f.publicFiles())
	}
	return f
}

// run keeps renewing the folder's certificate until ctx ends, and prints each change of state once.
// held and err are the results of the first attempt, which the caller has made.
func (f *folderWatch) run(ctx context.Context, held client.Credentials, err error) error {
	var state, problem string
	for {
		if now := heldText(f.folder.Dir, &held); held.Identity != "" && now != state {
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
		held, err = f.folder.Renew(ctx)
	}
}

// notify runs the command if the files have changed since it last succeeded.
func (f *folderWatch) notify(ctx context.Context) error {
	now := f.publicFiles()
	if f.command == "" || now == f.notifiedHash {
		return nil
	}
	f.remember(f.notifiedHash) // store it again, in case the folder did not exist before
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", f.command) //nolint:gosec // the user's own command
	cmd.Stdout = f.a.Stderr
	cmd.Stderr = f.a.Stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("the certificate is stored, but --exec failed, and is repeated by the next run: %w", err)
	}
	f.remember(now)
	return nil
}

// hashFile returns the path of the file that stores notifiedHash. Each --exec command has a
// separate file.
func (f *folderWatch) hashFile() string {
	return filepath.Join(f.folder.Dir, fmt.Sprintf(".exec-%.8x", sha256.Sum256([]byte(f.command))))
}

func (f *folderWatch) remember(seen string) {
	f.notifiedHash = seen
	// The error is ignored. The folder may not exist yet, and if the disk is full, no new
	// certificate can be stored either.
	_ = files.Replace(f.hashFile(), []byte(seen), files.Public)
}

// publicFiles returns the hash of the certificate and the bundle.
func (f *folderWatch) publicFiles() string {
	content := slices.Concat(readRegular(filepath.Join(f.folder.Dir, certrules.CertFile)), readRegular(filepath.Join(f.folder.Dir, certrules.BundleFile)))
	return fmt.Sprintf("%x\n", sha256.Sum256(content))
}

// readRegular returns the content of a file, or nil if the file is missing or is not a regular
// file. Reading a pipe, for example, could block for ever.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	// The error is ignored, because the renewal reports unreadable files.
	text, _ := files.ReadLimited(path, api.MaxTrust)
	return text
}
