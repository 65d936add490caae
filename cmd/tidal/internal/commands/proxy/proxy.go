package proxy

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/client"
	"tidal/node/proxy"
	"tidal/node/unstable/certrules"
	"tidal/node/unstable/duration"
	"tidal/pki"
)

const (
	// filesInterval is the interval at which certificates in files are read again.
	filesInterval = 2 * time.Second
	leastProgress = 100 * time.Millisecond
)

type app struct{ shell.App }

// Command returns `tidal proxy`.
func Command(base shell.App) *cli.Command {
	a := &app{base}
	return &cli.Command{
		Name:      "proxy",
		Usage:     "serve etcd's API and the rows on this machine, without TLS and without interruptions",
		UsageText: "tidal proxy [--listen ADDRESS] --dir DIR [--endpoint URL]",
		Description: "Run it beside an application whose library knows one endpoint, never resumes a watch, or has no TLS. It follows the\n" +
			"members, keeps watches and leases through any restart or crash, and applies each write once. Whoever can connect has the\n" +
			"rights of the certificate in DIR. It renews one that `tidal certs enrol` has put there, and reads other files again when they change.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "listen", Usage: "loopback `ADDRESS`, as HOST:PORT, or unix:PATH", Value: "127.0.0.1:2379"},
			&cli.StringFlag{Name: "dir", Usage: "`DIR` with the client's tls.crt, tls.key, and bundle.crt or ca.crt"},
			&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node (may be repeated)", DefaultText: "those that an enrolled DIR knows"},
			&cli.StringFlag{Name: "etcd-progress-interval", Usage: "`DURATION` between the progress notifications that an etcd watch asks for", Value: "5s"},
			shell.LogFormatFlag(),
			shell.LogLevelFlag(),
		},
		Action: a.run,
	}
}

func (a *app) run(c *cli.Context) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	log, err := a.Logger(c)
	if err != nil {
		return err
	}
	address, err := parseAddress(c.String("listen"))
	if err != nil {
		return err
	}
	progress, err := duration.Parse(c.String("etcd-progress-interval"))
	if err != nil || progress < leastProgress {
		return shell.WithHint(shell.Usagef("proxy: --etcd-progress-interval is %q: want at least %v", c.String("etcd-progress-interval"), leastProgress), duration.Units)
	}
	cluster, err := shell.Interruptible(c.Context, func() (client.Options, error) { return a.clusterOptions(c, log) })
	if err != nil {
		return err
	}
	l, err := address.listen(c.Context)
	if err != nil {
		return shell.WithCode(shell.ExitConfig, err)
	}
	a.NotifySystemd(c.Context, "READY=1\nSTATUS=connecting to the cluster") // the boot must not wait for a cluster
	ready := func() { a.NotifySystemd(c.Context, "STATUS=serving") }
	return shell.WithCode(shell.ExitConfig, proxy.Run(c.Context, proxy.Options{Listener: l, Cluster: cluster, Progress: progress, Ready: ready, Log: log}))
}

// clusterOptions returns the way to the cluster. It takes nothing from the operator's contexts, whose certificates are admins.
func (a *app) clusterOptions(c *cli.Context, log *slog.Logger) (client.Options, error) {
	dir, o := c.String("dir"), client.Options{Endpoints: c.StringSlice("endpoint"), Dial: a.Dial}
	secure := func(endpoint string) bool { return !strings.HasPrefix(endpoint, "http:") }
	switch {
	case dir == "" && (len(o.Endpoints) == 0 || slices.ContainsFunc(o.Endpoints, secure)):
		return o, shell.WithHint(shell.Usagef("proxy: --dir is missing"),
			"fill one with `tidal certs enrol TOKEN --dir DIR`; a plaintext cluster needs only --endpoint http://HOST:PORT")
	case dir == "":
		return o, nil
	case exists(dir, certrules.RenewalFile):
		o.Credentials = dir
		o.RenewalFailed = func(err error) { log.WarnContext(c.Context, "the certificate was not renewed", "error", err) }
		return o, nil
	}
	files := pki.Files{CA: filepath.Join(dir, certrules.BundleFile), Cert: filepath.Join(dir, certrules.CertFile), Key: filepath.Join(dir, certrules.KeyFile)}
	if !exists(dir, certrules.BundleFile) && exists(dir, "ca.crt") { // as in a Secret of Kubernetes
		files.CA = filepath.Join(dir, "ca.crt")
	}
	pair, err := pki.LoadClient(files, time.Now())
	if errors.Is(err, fs.ErrNotExist) {
		err = shell.WithHint(err, "`tidal certs enrol TOKEN --dir "+dir+"` fills the folder; or copy a client's tls.crt and tls.key there, with bundle.crt")
	}
	if err != nil {
		return o, shell.WithCode(shell.ExitConfig, fmt.Errorf("the certificate: %w", err))
	}
	if len(o.Endpoints) == 0 {
		return o, shell.WithHint(shell.Usagef("proxy: --endpoint is missing, and %s is not an enrolled folder", dir), "name a node with --endpoint https://HOST:8433")
	}
	o.TLS, o.Renewed = pair.ClientTLS(filesInterval), func() uint64 { return pair.Renewed(filesInterval) }
	return o, nil
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}
