package console

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
)

// folderInterval is the interval at which a service reads its certificate's files again.
const folderInterval = 2 * time.Second

// FolderFlag returns the --dir of a command that runs as a service.
func FolderFlag() cli.Flag {
	return &cli.StringFlag{Name: "dir", Usage: "`DIR` with the client's tls.crt, tls.key, and bundle.crt or ca.crt"}
}

// FolderOptions returns the way to the cluster that --dir and --endpoint name. It takes nothing from the operator's
// contexts, whose certificates are admins.
func (a *App) FolderOptions(c *cli.Context, log *slog.Logger) (client.Options, error) {
	return files.Interruptible(c.Context, func() (client.Options, error) { return a.folderOptions(c, log) })
}

func (a *App) folderOptions(c *cli.Context, log *slog.Logger) (client.Options, error) {
	dir := c.String("dir")
	o := client.Options{Endpoints: c.StringSlice("endpoint"), Dial: a.Dial}
	secure := func(endpoint string) bool { return !strings.HasPrefix(endpoint, "http:") }
	switch {
	case dir == "" && (len(o.Endpoints) == 0 || slices.ContainsFunc(o.Endpoints, secure)):
		return o, fault.WithHint(fault.Usagef("%s: --dir is missing", c.Command.Name),
			"fill one with `tidal certs enrol TOKEN --dir DIR`; a plaintext cluster needs only --endpoint http://HOST:PORT")
	case dir == "":
		return o, nil
	case files.Exists(dir, certrules.RenewalFile):
		o.Credentials = dir
		o.RenewalFailed = func(err error) { log.WarnContext(c.Context, "the certificate was not renewed", "error", err) }
		return o, nil
	}
	paths := pki.Files{CA: filepath.Join(dir, certrules.BundleFile), Cert: filepath.Join(dir, certrules.CertFile), Key: filepath.Join(dir, certrules.KeyFile)}
	if !files.Exists(dir, certrules.BundleFile) && files.Exists(dir, "ca.crt") { // as in a Secret of Kubernetes
		paths.CA = filepath.Join(dir, "ca.crt")
	}
	pair, err := pki.LoadClient(paths, time.Now())
	if errors.Is(err, fs.ErrNotExist) {
		err = fault.WithHint(err, "`tidal certs enrol TOKEN --dir "+dir+"` fills the folder; or copy a client's tls.crt and tls.key there, with bundle.crt")
	}
	if err != nil {
		return o, fault.WithCode(fault.Config, fmt.Errorf("the certificate: %w", err))
	}
	if len(o.Endpoints) == 0 {
		return o, fault.WithHint(fault.Usagef("%s: --endpoint is missing, and %s is not an enrolled folder", c.Command.Name, dir), "name a node with --endpoint https://HOST:8433")
	}
	o.TLS = pair.ClientTLS(folderInterval)
	o.Renewed = func() uint64 { return pair.Renewed(folderInterval) }
	return o, nil
}
