package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

const credentialsHint = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_SHARED_CREDENTIALS_FILE or AWS_WEB_IDENTITY_TOKEN_FILE; " +
	"--s3-endpoint names a server other than Amazon's, and --instance-credentials asks the machine's metadata service"

var errDeleted = errors.New("it was deleted: the bucket has versioning, and delete markers hide the objects")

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

// storage is the access of a command to its backups.
type storage struct {
	buckets    bucket.Options
	identities archive.Identities
	newest     bool // see archive.OpenOptions
}

func (a *app) storage(c *cli.Context) (*storage, error) {
	identities, err := files.Interruptible(c.Context, func() (archive.Identities, error) { return archive.ReadIdentities(c.StringSlice("identity")) })
	if err != nil && !errors.Is(err, context.Canceled) {
		err = fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("--identity: %w", err)), "name the file that `tidal backup keygen` has written")
	}
	return &storage{bucket.Options{Env: a.Env, Endpoint: c.String("s3-endpoint"), Instance: c.Bool("instance-credentials")}, identities, c.Bool("newest")}, err
}

// openObject returns the store of the folder that has a file or an object, and its name there.
func (s *storage) openObject(location string) (bucket.Store, string, error) {
	if !bucket.IsURL(location) {
		folder, name := filepath.Split(location) // it keeps a leading ./
		store, err := bucket.Open(folder, s.buckets)
		return store, name, err
	}
	scheme, rest, _ := strings.Cut(location, "://")
	folder, name := path.Split(rest)
	if folder == "" || name == "" {
		return nil, "", fault.Usagef("%s names no object, as s3://BUCKET/full.gz does", location)
	}
	store, err := bucket.Open(scheme+"://"+folder, s.buckets)
	return store, name, err
}

// openArchive returns the archive that the arguments name, or nil if they name files.
func (s *storage) openArchive(ctx context.Context, locations []string) (*archive.Archive, error) {
	location := locations[0]
	if info, err := os.Stat(location); len(locations) > 1 || (!bucket.IsURL(location) && (err != nil || !info.IsDir())) {
		return nil, nil //nolint:nilerr // opening the file says what is wrong
	}
	found, err := s.listArchive(ctx, location)
	if bucket.IsURL(location) && s.namesObject(ctx, location, err) {
		return nil, nil
	}
	return found, err
}

func (s *storage) listArchive(ctx context.Context, location string) (*archive.Archive, error) {
	store, err := bucket.Open(pathToRead(location), s.buckets)
	if err != nil {
		return nil, backupError(err)
	}
	found, err := archive.Open(ctx, store, archive.OpenOptions{Now: time.Now(), Newest: s.newest})
	switch {
	case errors.Is(err, archive.ErrNoArchive) && bucket.IsDeleted(ctx, store, archive.IsObjectName):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, errDeleted)), "remove the markers before the old versions expire; docs/reference/backups.md#get-a-deleted-archive-back has the commands")
	case errors.Is(err, archive.ErrNoArchive):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, err)), "`tidal backup run` writes one; name the same bucket and prefix, or the same directory")
	case errors.Is(err, archive.ErrSeveralClusters):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, err)), "name one of them, as "+strings.TrimSuffix(location, "/")+"/ID")
	}
	return found, backupError(err)
}

// pathToRead lets a path that exists pass bucket.CheckLocal, so that a backup under a misleading name can be read.
func pathToRead(location string) string {
	if _, err := os.Stat(location); err == nil && !bucket.IsURL(location) && bucket.CheckLocal(location) != nil {
		return "./" + location
	}
	return location
}

// namesObject reports whether a URL is to be read as one backup. listed is the result of listing it as an archive, which
// credentials that may only read cannot do.
func (s *storage) namesObject(ctx context.Context, location string, listed error) bool {
	empty := errors.Is(listed, archive.ErrNoArchive)
	if !empty && !errors.Is(listed, errDeleted) && !errors.Is(listed, bucket.ErrRefused) {
		return false
	}
	store, name, err := s.openObject(location)
	if err != nil {
		return false
	}
	body, err := store.Get(ctx, name)
	if err == nil {
		_, err = io.CopyN(io.Discard, body, 1) // SeaweedFS serves a folder as an empty object
		_ = body.Close()                       // it was only read
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return false
	}
	return empty || err == nil || errors.Is(err, bucket.ErrCold)
}

// storageError adds the exit code and the hint to an error of a bucket or a key. It returns nil for another error.
func storageError(err error) error {
	switch {
	case errors.Is(err, bucket.ErrURL):
		return fault.WithCode(fault.Usage, err)
	case errors.Is(err, bucket.ErrSettings):
		return fault.WithHint(fault.WithCode(fault.Config, err), credentialsHint)
	case errors.Is(err, bucket.ErrCold):
		return fault.WithHint(fault.WithCode(fault.Config, err), "thaw it with `aws s3api restore-object`, in an archive with the rest of its run, and try again; see docs/reference/backups.md#cold-storage")
	case errors.Is(err, bucket.ErrFull):
		return fault.WithHint(fault.WithCode(fault.Config, err), "make room, or give an archiver a shorter --keep; see docs/reference/backups.md#a-full-bucket")
	case errors.Is(err, bucket.ErrTooLarge):
		return fault.WithHint(fault.WithCode(fault.Config, err), "in nginx that limit is client_max_body_size")
	case errors.Is(err, bucket.ErrRefused):
		return fault.WithHint(fault.WithCode(fault.Config, err), "check the location, the credentials and their permissions, and for a bucket AWS_REGION")
	case errors.Is(err, archive.ErrEncrypted):
		return fault.WithHint(fault.WithCode(fault.Config, err), "name the file of its private key with --identity")
	case errors.Is(err, archive.ErrWrongIdentity):
		return fault.WithHint(fault.WithCode(fault.Config, err), "--identity needs the file whose public key was the --recipient; it may be repeated")
	case errors.Is(err, archive.ErrNoRoom):
		return fault.WithHint(err, "set TMPDIR to a directory with room for the archive's base and a day's changes")
	case errors.Is(err, archive.ErrNewer):
		return fault.WithCode(fault.Config, err)
	}
	return nil
}

// findArchive reads the flags of readFlags, and opens the archive if the arguments name one.
func (a *app) findArchive(c *cli.Context, locations []string) (*storage, *archive.Archive, error) {
	from, err := a.storage(c)
	if err != nil {
		return nil, nil, err
	}
	found, err := from.openArchive(c.Context, locations)
	return from, found, err
}
