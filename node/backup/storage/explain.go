package storage

import (
	"errors"

	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/kit/fault"
)

const credentialsHint = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, AWS_SHARED_CREDENTIALS_FILE or AWS_WEB_IDENTITY_TOKEN_FILE; " +
	"--s3-endpoint names a server other than Amazon's, and --instance-credentials asks the machine's metadata service"

// Explain adds the exit code and the hint to an error about backups, their bucket or their keys. It returns nil for nil.
func Explain(err error) error {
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
	case errors.Is(err, backup.ErrChain):
		return fault.WithHint(fault.WithCode(fault.Config, err), "name the full backup first, then its incremental backups, oldest first; `tidal backup list` shows checksums")
	case errors.Is(err, backup.ErrNotBackup):
		return fault.WithHint(err, "`tidal backup create` writes backups; decrypt or unpack the file first if another program has stored it")
	case errors.Is(err, backup.ErrTruncated), errors.Is(err, backup.ErrDamaged):
		return fault.WithHint(err, "fetch the file again, or use another backup")
	case errors.Is(err, backup.ErrSeveral):
		return fault.WithHint(err, "give each backup as an argument of its own; `gzip -dc FILE | csplit -z - '/^{\"tidal_backup\"/' '{*}'` splits a file")
	case errors.Is(err, backup.ErrNoRoom):
		return fault.WithHint(err, "set TMPDIR to a directory with room for it, or give the backup as a file")
	}
	return err
}
