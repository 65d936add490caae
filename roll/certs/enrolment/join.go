package enrolment

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/contexts"
)

// These are the paths that tidal's Linux packages use.
const (
	PackageConfig = "/etc/tidal/tidal.toml"
	PackageData   = "/var/lib/tidal/data"
	packageTLS    = "/var/lib/tidal/tls"
)

// Joiner prepares this machine as a node of a cluster.
type Joiner struct {
	ConfigFile string
	DataDir    string // for a new configuration
	Env        func(name string) (value string, isSet bool)
	Dial       contexts.DialFunc // nil: by TCP
	Notes      phrase.Notes
}

// Join writes the configuration of the node that a token is for, unless it exists, and gets the node's certificate.
// order is the content of the token.
func (j *Joiner) Join(ctx context.Context, token string, order *api.TokenOrder) error {
	id, err := pki.ParseIdentity(order.Identity)
	if err != nil || id.Node == "" {
		return fault.WithHint(fault.Usagef("the token is for %s, which is not a node", order.Identity), "give it to `tidal certs enrol`")
	}

	path := j.ConfigFile
	if path == "" || j.DataDir == "" {
		return fault.Usagef("join: --config and --data must not be empty")
	}

	conf, keep, err := j.existingConfig(path, id, order.Advertise)
	if err == nil && !keep {
		prepared := conf
		if conf, err = joinConfig(id, order, j.DataDir); err == nil {
			config.KeepTuning(&conf, &prepared)
			// Write the file before enrolling, so that the token is not spent on a machine that
			// cannot be set up.
			err = writeConfig(path, conf)
		}
	}
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}

	if _, err = (client.Folder{Dir: conf.TLSDir(), Dial: j.Dial}).Enrol(ctx, token); err != nil {
		return FolderError(err)
	}

	start := "tidal serve --config " + path
	if path == PackageConfig {
		start = "systemctl enable --now tidal.socket tidal.service"
	}
	j.Notes.Notef("node %s of cluster %s has its certificate in %s, and its configuration in %s\nnext: %s", id.Node, id.Cluster, conf.TLSDir(), path, start)
	return nil
}

// existingConfig loads the configuration at path, if there is one. keep reports whether it already
// describes the node that the token is for. If it does not, and its data directory holds a
// database, existingConfig returns an error so that the file is not replaced.
func (j *Joiner) existingConfig(path string, id pki.Identity, advertise string) (c config.Config, keep bool, _ error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return c, false, nil
	}
	e, err := config.Load(config.Sources{File: path, Env: j.Env})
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
	if c.Node.Data == PackageData {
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

// FolderError attaches the exit code fault.Config to a file system error, and returns other errors
// unchanged.
func FolderError(err error) error {
	if _, file := errors.AsType[*fs.PathError](err); file {
		return fault.WithCode(fault.Config, err)
	}
	return err
}
