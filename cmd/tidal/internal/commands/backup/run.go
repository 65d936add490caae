package backup

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/backup/health"
	"tidal/node/backup/storage"
	"tidal/node/client"
	"tidal/node/kit/fault"
)

func (a *app) backupRunCommand() *cli.Command {
	return &cli.Command{
		Name:      "run",
		Usage:     "copy a cluster into an archive, continuously",
		UsageText: "tidal backup run ARCHIVE --recipient KEY [--keep DURATION] [--dir DIR]",
		Description: "ARCHIVE is s3://BUCKET/PREFIX or a directory. The command stores a full backup each day, and the changes every 10 s.\n" +
			"`tidal backup restore --to` takes a history table back to any moment. A table without history is scanned for its\n" +
			"changes: up to 10 MiB (100 MiB in all) it is at most a minute behind; --rate paces the rest. The command needs the role reader.\n" +
			"It runs until it is stopped, or until another cluster answers at the endpoints: then the exit code is 7.\n" +
			"At a stop it tries for 15 s to store the last changes, and exits with 10 if it could not.\n\n" +
			"With --dir it uses the certificate in DIR instead of a context, and renews one that `tidal certs enrol` has put there.",
		Flags: append(slices.Concat(console.ConnectFlags(), bucketFlags()), recipientFlag(), console.FolderFlag(),
			noEncryptionFlag(),
			&cli.StringFlag{Name: "keep", Usage: "delete the runs that ended more than `DURATION` ago, as 14d", DefaultText: "delete none"},
			&cli.StringFlag{Name: "every", Usage: "`DURATION` between two segments of changes", Value: "10s"},
			&cli.StringFlag{Name: "base-every", Usage: "`DURATION` between two full backups", Value: "24h"},
			&cli.StringFlag{Name: "metrics-listen", Usage: "serve /metrics and /health at `ADDRESS`, without TLS"},
			rateFlag(), console.LogFormatFlag(), console.LogLevelFlag()),
		Action: a.backupRun,
	}
}

func (a *app) backupRun(c *cli.Context) error {
	args, err := console.Args(c, "ARCHIVE")
	if err != nil {
		return err
	}
	if err = console.RefuseEmptyArgs(c, "ARCHIVE"); err != nil {
		return err
	}
	o, err := a.runOptions(c)
	if err != nil {
		return err
	}
	to, err := a.readStorage(c)
	if err != nil {
		return err
	}
	if o.Store, err = bucket.Open(args[0], to.Buckets); err != nil {
		return storage.Explain(err)
	}
	if o.Client, err = a.connectArchiver(c, o.Log); err != nil {
		return err
	}
	defer o.Client.Close()
	o.Now = time.Now
	o.Log = o.Log.With("archive", args[0])
	archiver := archive.New(o)
	if c.IsSet("metrics-listen") {
		stop, failed := health.ServeMetrics(c.Context, c.String("metrics-listen"), archiver.Health)
		if failed != nil {
			return failed
		}
		defer stop()
	}
	return runError(args[0], archiver.Run(c.Context))
}

func (a *app) connectArchiver(c *cli.Context, log *slog.Logger) (*client.Client, error) {
	if !c.IsSet("dir") {
		target, err := a.Target(c)
		if err != nil {
			return nil, err
		}
		return target.ConnectWith(client.Options{Follow: true})
	}
	if slices.ContainsFunc([]string{"cluster", "ca", "cert", "key"}, c.IsSet) {
		return nil, fault.Usagef("backup run: --dir excludes --cluster, --ca, --cert and --key")
	}
	o, err := a.FolderOptions(c, log)
	if err != nil {
		return nil, err
	}
	o.Follow = true
	cl, err := client.New(o)
	return cl, fault.WithCode(fault.Config, err)
}

func (a *app) runOptions(c *cli.Context) (o archive.Options, err error) {
	if o.Recipients, err = recipients(c, true); err != nil {
		return o, err
	}
	o.Every = console.Duration(c, "every")
	o.BaseEvery = console.Duration(c, "base-every")
	o.Keep = console.Duration(c, "keep")
	switch {
	case o.Every < 100*time.Millisecond || o.Every > time.Hour:
		return o, console.BadDuration(c, "every", "a duration from 100ms to 1h")
	case o.BaseEvery < 10*time.Second:
		return o, console.BadDuration(c, "base-every", "a duration of at least 10s")
	case c.IsSet("keep") && o.Keep < time.Hour:
		return o, console.BadDuration(c, "keep", "a duration of at least 1h, such as 14d")
	}
	if o.Rate, err = readRate(c); err != nil {
		return o, err
	}
	o.Log, err = a.Logger(c)
	return o, err
}

func runError(location string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("archive to %s: %w", location, err)
	switch {
	case errors.Is(err, archive.ErrUnstored):
		return fault.WithHint(fault.WithCode(fault.Degraded, err), "start the archiver again while the cluster runs: its next base has those changes")
	case errors.Is(err, archive.ErrOtherCluster):
		return fault.WithHint(fault.WithCode(fault.Refused, err),
			"the archive is untouched; if the cluster was wiped, restore it from there; a restored or recovered cluster needs a prefix or a directory of its own")
	case errors.Is(err, archive.ErrConfined):
		return fault.WithCode(fault.Auth, err)
	case errors.Is(err, archive.ErrLevel):
		return fault.WithHint(fault.WithCode(fault.Refused, err), "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone); `tidal backup create` works at any level")
	}
	return storage.Explain(err)
}
