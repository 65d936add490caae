package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup/archive"
	"tidal/node/kit/fault"
)

func (a *app) backupKeygenCommand() *cli.Command {
	return &cli.Command{
		Name:      "keygen",
		Usage:     "make a key for encrypted backups",
		UsageText: "tidal backup keygen FILE",
		Description: "Writes the private key to FILE, for --identity, and prints the public key, for --recipient. Only a restore needs FILE:\n" +
			"keep it away from the servers and the bucket. Keys of the program age work too.",
		Action: a.backupKeygen,
	}
}

func (a *app) backupKeygen(c *cli.Context) error {
	args, err := console.Args(c, "FILE")
	if err != nil {
		return err
	}
	if args[0] == "-" {
		return fault.Usagef("backup keygen: stdout gets the public key: name a file for the private one")
	}
	public, err := archive.GenerateKey(args[0], time.Now())
	if errors.Is(err, fs.ErrExist) {
		return fault.WithHint(fault.WithCode(fault.Refused, err), "a key is never replaced, because backups may need it; its public key is in the file's comment")
	}
	if err != nil {
		return fault.WithCode(fault.Config, fmt.Errorf("write the key: %w", err))
	}
	a.Notef("wrote the private key to %s; without it nothing can be restored, so keep a copy in another place", args[0])
	_, err = fmt.Fprintln(a.Stdout, public)
	return err
}
