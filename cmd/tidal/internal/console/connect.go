package console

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

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
)

// Query is the common setup of a command that queries a cluster.
type Query struct {
	Args   []string
	Format string
	Client *client.Client // the command closes it
}

// Open reads the arguments, named as for Args, and the output format, and connects to the cluster.
func (a *App) Open(c *cli.Context, args ...string) (*Query, error) {
	got, err := Args(c, args...)
	if err != nil {
		return nil, err
	}
	cl, err := a.Connect(c)
	if err != nil {
		return nil, err
	}
	return &Query{got, Format(c), cl}, nil
}

// Connect returns a client for the selected cluster, without dialing. The caller closes it.
func (a *App) Connect(c *cli.Context) (*client.Client, error) {
	t, err := a.Target(c)
	if err != nil {
		return nil, err
	}
	return a.ConnectTo(c, t)
}

// ConnectTo is Connect for a command that has read its target already.
func (a *App) ConnectTo(c *cli.Context, t contexts.Target) (*client.Client, error) {
	return t.ConnectWith(a.requestOptions(c))
}

// ConnectForLong is Connect for a command that may outlast its endpoints.
func (a *App) ConnectForLong(c *cli.Context) (*client.Client, error) {
	t, err := a.Target(c)
	if err != nil {
		return nil, err
	}
	o := a.requestOptions(c)
	o.Follow = true
	return t.ConnectWith(o)
}

// NoteSlow prints the reason for a slow request.
func (a *App) NoteSlow(reason string) {
	a.Notef("still trying, for up to %s without progress: %s", client.DefaultTimeout, reason)
}

// requestTimeoutUsage tells RequestTimeoutFlag from the --timeout of commands that wait for something.
const requestTimeoutUsage = "time limit of each request, with its retries"

// RequestTimeoutFlag returns a --timeout that Connect and ConnectToChange apply to each request.
func RequestTimeoutFlag() cli.Flag { return TimeoutFlag(requestTimeoutUsage, client.DefaultTimeout) }

// requestOptions returns the client options of a command. Only a --timeout that the user has given
// ends a transfer that advances.
func (a *App) requestOptions(c *cli.Context) client.Options {
	o := client.Options{Slow: a.NoteSlow}
	for _, f := range c.Command.Flags {
		if f, ok := f.(*cli.StringFlag); ok && strings.HasPrefix(f.Usage, requestTimeoutUsage) && c.IsSet(f.Name) {
			limit := Timeout(c)
			o.Timeout = limit
			o.Slow = func(reason string) { a.Notef("still trying, for up to %s: %s", limit, reason) }
		}
	}
	return o
}

// ConnectToChange is Connect for a command that changes the cluster. It prints the cluster's
// name first.
func (a *App) ConnectToChange(c *cli.Context) (*client.Client, error) {
	t, err := a.Target(c)
	if err != nil {
		return nil, err
	}
	cl, err := a.ConnectTo(c, t)
	if err == nil {
		a.Notef("cluster %s", t)
	}
	return cl, err
}

// ConnectFor is for a command that can both show and change something. It is ConnectToChange or Connect.
func (a *App) ConnectFor(c *cli.Context, changes bool) (*client.Client, error) {
	if changes {
		return a.ConnectToChange(c)
	}
	return a.Connect(c)
}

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

// RefuseEmptyStranger makes a backup fail if its context leads to a cluster without tables that may have taken the
// place of the real one. A schedule would count that backup as good, and in time delete the real ones.
func (a *App) RefuseEmptyStranger(backup cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := backup(c); err != nil {
			return err
		}
		path, _ := a.Selector().ContextsPath()
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return nil //nolint:nilerr // there is no context, or its file is a pipe that has been read
		}
		t, err := a.Target(c)
		if err != nil {
			return err
		}
		return t.CheckNotEmpty(c.Context)
	}
}

// ConnectFlags returns the flags that select a cluster.
func ConnectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster's context", DefaultText: "TIDAL_CLUSTER, or the current context"},
		&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node, instead of a context (may be repeated)"},
		&cli.StringFlag{Name: "ca", Usage: "`FILE` of trusted authorities, with --endpoint"},
		&cli.StringFlag{Name: "cert", Usage: "`FILE` of the client certificate, with --endpoint"},
		&cli.StringFlag{Name: "key", Usage: "`FILE` of the client's private key, with --endpoint"},
	}
}

// OwnFlagsFirst returns a command's flags with those of ConnectFlags at the end, for its help page.
func OwnFlagsFirst(flags []cli.Flag) []cli.Flag {
	const n = 5 // of ConnectFlags
	at := slices.IndexFunc(flags, func(f cli.Flag) bool { return NamesOf(f)[0] == "endpoint" }) - 1
	if at < 0 || at+n > len(flags) || NamesOf(flags[at])[0] != "cluster" {
		return flags
	}
	return slices.Concat(flags[:at], flags[at+n:], flags[at:at+n])
}

// Target returns the selected cluster. Flags override the environment, which overrides the
// operator's file.
func (a *App) Target(c *cli.Context) (contexts.Target, error) {
	direct := contexts.ClusterContext{Endpoints: c.StringSlice("endpoint"), CA: c.String("ca"), Cert: c.String("cert"), Key: c.String("key")}
	if len(direct.Endpoints) > 0 {
		if c.IsSet("cluster") {
			return contexts.Target{}, fault.Usagef("--cluster and --endpoint exclude each other")
		}
		return a.Selector().DirectTarget(c.Context, direct)
	}
	if c.IsSet("ca") || c.IsSet("cert") || c.IsSet("key") {
		return contexts.Target{}, fault.WithHint(fault.Usagef("--ca, --cert and --key go with --endpoint"),
			"leave them out, because a context has its own certificates, or name a node with --endpoint https://HOST:8433")
	}
	return a.Selector().Select(c.Context, c.String("cluster"))
}

// Selector returns the way to the operator's contexts.
func (a *App) Selector() contexts.Selector {
	return contexts.Selector{Env: a.Env, Dial: a.Dial, Notes: a}
}
