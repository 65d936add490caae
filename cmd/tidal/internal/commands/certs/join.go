package certs

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
)

// These are the paths that tidal's Linux packages use.
const (
	packageConfig = "/etc/tidal/tidal.toml"
	packageData   = "/var/lib/tidal/data"
	packageTLS    = "/var/lib/tidal/tls"
)

// joinOptions holds the flags of `tidal join`.
type joinOptions struct {
	config string
	data   string
}

// JoinCommand returns `tidal join`.
func JoinCommand(sh console.App) *cli.Command {
	opts := &joinOptions{}
	a := &app{sh}
	return &cli.Command{
		Name:      "join",
		Usage:     "prepare this machine as a node of a cluster, with a token",
		UsageText: "tidal join TOKEN|- [--config FILE] [--data DIR]",
		Description: "It creates the node's key and gets its certificate. - reads the token from stdin, which keeps it out of the process list.\n" +
			"A configuration of the token's node is kept. Otherwise one is written, and a file that was there is renamed to FILE.old,\n" +
			"unless its node has data. The node joins when it is started. `tidal certs token node ID=HOST` prints the token.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:        "config",
				Usage:       "`FILE` of the node's configuration",
				Value:       packageConfig,
				Destination: &opts.config,
			},
			&cli.StringFlag{
				Name:        "data",
				Usage:       "data `DIR`, for a new configuration",
				Value:       packageData,
				Destination: &opts.data,
			},
		},
		Action: func(c *cli.Context) error { return a.join(c, opts) },
	}
}

func (a *app) join(c *cli.Context, opts *joinOptions) error {
	token, o, err := a.tokenArgument(c)
	if err != nil {
		return err
	}
	id, err := pki.ParseIdentity(o.Identity)
	if err != nil || id.Node == "" {
		return fault.WithHint(fault.Usagef("the token is for %s, which is not a node", o.Identity), "give it to `tidal certs enrol`")
	}

	path := opts.config
	if path == "" || opts.data == "" {
		return fault.Usagef("join: --config and --data must not be empty")
	}

	conf, keep, err := a.existingConfig(path, id, o.Advertise)
	if err == nil && !keep {
		prepared := conf
		if conf, err = joinConfig(id, &o, opts.data); err == nil {
			config.KeepTuning(&conf, &prepared)
			// Write the file before enrolling, so that the token is not spent on a machine that
			// cannot be set up.
			err = writeConfig(path, conf)
		}
	}
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}

	if _, err = (client.Folder{Dir: conf.TLSDir(), Dial: a.Dial}).Enrol(c.Context, token); err != nil {
		return folderError(err)
	}

	start := "tidal serve --config " + path
	if path == packageConfig {
		start = "systemctl enable --now tidal.socket tidal.service"
	}
	a.Notef("node %s of cluster %s has its certificate in %s, and its configuration in %s\nnext: %s", id.Node, id.Cluster, conf.TLSDir(), path, start)
	return nil
}

// existingConfig loads the configuration at path, if there is one. keep reports whether it already
// describes the node that the token is for. If it does not, and its data directory holds a
// database, existingConfig returns an error so that the file is not replaced.
func (a *app) existingConfig(path string, id pki.Identity, advertise string) (c config.Config, keep bool, _ error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return c, false, nil
	}
	e, err := config.Load(config.Sources{File: path, Env: a.Env})
	if err != nil {
		return c, false, fault.WithHint(err, "correct or delete that file")
	}
	c = e.Config
	sameIdentity := c.Node.ID == id.Node && c.Cluster.Name == id.Cluster
	sameHost := strings.EqualFold(hostOf(c.Node.Advertise), hostOf(advertise))
	if sameIdentity && sameHost && !c.Plaintext() {
		return c, true, nil
	}
	if _, err = os.Stat(filepath.Join(c.Node.Data, "db")); c.Node.Data != "" && !errors.Is(err, fs.ErrNotExist) {
		return c, false, fault.WithHint(
			fmt.Errorf("%s is for node %s of cluster %s at %s, which has data in %s, and the token is for node %s of cluster %s at %s",
				path, c.Node.ID, c.Cluster.Name, c.Node.Advertise, c.Node.Data, id.Node, id.Cluster, advertise),
			"correct that file, or name another with --config; the token is still valid")
	}
	return c, false, nil
}

func hostOf(address string) string {
	if u, err := url.Parse(address); err == nil {
		return u.Hostname()
	}
	return ""
}

// joinConfig returns the configuration of a node that joins through the token's endpoints.
func joinConfig(id pki.Identity, o *api.TokenOrder, data string) (config.Config, error) {
	c := config.Default()
	u, err := url.Parse(o.Advertise)
	if err != nil {
		return c, err
	}
	if c.Node.Data, err = filepath.Abs(data); err != nil {
		return c, err
	}
	listen := "0.0.0.0"
	switch ip := net.ParseIP(u.Hostname()); {
	case ip.IsLoopback():
		listen = u.Hostname()
	case ip != nil && ip.To4() == nil:
		listen = "::"
	}
	c.Node.ID = id.Node
	c.Node.Advertise = o.Advertise
	c.Node.Listen = net.JoinHostPort(listen, u.Port())
	c.Cluster = config.Cluster{Name: id.Cluster, Join: o.Endpoints}
	c.TLS.Dir = c.TLSDir()
	if c.Node.Data == packageData {
		c.TLS.Dir = packageTLS
	}
	return c, c.Validate()
}

// writeConfig writes a configuration file that the node's user can read. An existing file is
// renamed to PATH.old.
func writeConfig(path string, c config.Config) error {
	path, err := files.Resolve(path)
	if err != nil {
		return err
	}
	if err = os.Rename(path, path+".old"); errors.Is(err, fs.ErrNotExist) {
		err = makePublicDir(filepath.Dir(path))
	}
	if err == nil {
		err = files.Replace(path, []byte(config.NodeFileText(&c)), files.Public)
	}
	if errors.Is(err, fs.ErrPermission) {
		return fault.WithHint(err, "run it with sudo, or name another file with --config; the token is still valid")
	}
	return err
}

// makePublicDir creates dir and its missing parents with mode 0755, regardless of the umask, so
// that the user who runs the node can enter them.
func makePublicDir(dir string) error {
	const mode = 0o755
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := makePublicDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, mode); err != nil {
		return err
	}
	return os.Chmod(dir, mode)
}
