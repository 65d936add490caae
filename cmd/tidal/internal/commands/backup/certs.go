package backup

import (
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
)

// restoreCertificates restores the registry of a backup, which may be nil, unless single tables were asked for.
func (a *app) restoreCertificates(c *cli.Context, cl *client.Client, registry *backup.Certificates) error {
	if registry == nil || c.IsSet("table") {
		return nil
	}
	switch err := registry.Restore(c.Context, cl); {
	case errors.Is(err, backup.ErrOtherAuthority), api.CodeOf(err) == api.CodeNotFound:
		a.Notef("note: the backup's registry of certificates is not restored, and its clients need new tokens: %v", err)
	case err != nil:
		return fmt.Errorf("the tables are restored, but not the registry of certificates: %w", err)
	default:
		a.Notef("restored the registry of certificates: %s, %s", shell.Quantity(len(registry.Enrolled), "key"), shell.Quantity(len(registry.Revoked), "revocation"))
	}
	return nil
}
