package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/backup/storage"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

func bucketFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "s3-endpoint", Usage: "`URL` of the server of an s3:// location", DefaultText: "$AWS_ENDPOINT_URL, or Amazon's"},
		&cli.BoolFlag{Name: "instance-credentials", Usage: "ask the metadata service of this machine or container for the bucket's credentials"},
	}
}

// readFlags returns the flags of a command that reads backups.
func readFlags() []cli.Flag {
	return append(bucketFlags(), &cli.StringSliceFlag{Name: "identity", Usage: "decrypt with the private key in `FILE` (may be repeated)"})
}

func recipientFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "recipient", Usage: "encrypt for this public `KEY`, as `tidal backup keygen` prints it (may be repeated)"}
}

func noEncryptionFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-encryption", Usage: "store the rows unencrypted"}
}

// recipients reads --recipient. With needsChoice, the operator must either name a key or decline the encryption.
func recipients(c *cli.Context, needsChoice bool) (archive.Recipients, error) {
	switch encrypts := c.IsSet("recipient"); {
	case encrypts && c.Bool("no-encryption"):
		return nil, fault.Usagef("--recipient and --no-encryption exclude each other")
	case needsChoice && !encrypts && !c.Bool("no-encryption"):
		return nil, fault.WithHint(fault.Usagef("backup %s: --recipient is missing", c.Command.Name),
			"`tidal backup keygen FILE` prints one; --no-encryption stores the rows as they are")
	}

	all, err := archive.ParseRecipients(c.StringSlice("recipient"))
	if err != nil {
		return nil, fault.WithHint(fault.Usagef("--recipient: %w", err), "`tidal backup keygen FILE` prints the public key, and FILE has it in a comment")
	}
	if c.IsSet("recipient") && len(all) == 0 {
		return nil, fault.Usagef("--recipient is empty")
	}
	return all, nil
}

// readStorage reads the flags of readFlags.
func (a *app) readStorage(c *cli.Context) (*storage.Storage, error) {
	identities, err := files.Interruptible(c.Context, func() (archive.Identities, error) { return archive.ReadIdentities(c.StringSlice("identity")) })
	if err != nil && !errors.Is(err, context.Canceled) {
		err = fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("--identity: %w", err)), "name the file that `tidal backup keygen` has written")
	}

	buckets := bucket.Options{Env: a.Env, Endpoint: c.String("s3-endpoint"), Instance: c.Bool("instance-credentials")}
	return &storage.Storage{Buckets: buckets, Identities: identities, Newest: c.Bool("newest"), Stdin: a.Stdin, Stdout: a.Stdout, Notes: a}, err
}

// findArchive reads the flags of readFlags, and opens the archive if the arguments name one.
func (a *app) findArchive(c *cli.Context, locations []string) (*storage.Storage, *archive.Archive, error) {
	from, err := a.readStorage(c)
	if err != nil {
		return nil, nil, err
	}
	found, err := from.OpenArchive(c.Context, locations)
	return from, found, err
}

// openBackups reads and verifies the backups that the arguments name.
func openBackups(ctx context.Context, from *storage.Storage, paths []string, needsRows bool) (backup.Chain, error) {
	isStdin := func(path string) bool { return storage.NamesStream(path, 0) }
	switch i := slices.IndexFunc(paths, isStdin); {
	case i < 0:
	case slices.ContainsFunc(paths[i+1:], isStdin):
		return nil, fault.WithHint(fault.Usagef("stdin is named twice, and holds one backup"), "give the others as files, or as <(COMMAND)")
	case console.IsTerminal(from.Stdin):
		return nil, fault.WithCode(fault.Config, errors.New("stdin is a terminal: pipe a backup into it, or name a file"))
	}
	return from.OpenChain(ctx, paths, needsRows)
}
