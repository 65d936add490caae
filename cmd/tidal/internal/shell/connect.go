package shell

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/client"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/kube"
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

// certsInterval is the interval at which a long-running command checks for new certificates.
const certsInterval = 5 * time.Second

// Connect returns a client for the selected cluster, without dialing. The caller closes it.
func (a *App) Connect(c *cli.Context) (*client.Client, error) {
	t, err := a.Target(c)
	if err != nil {
		return nil, err
	}
	return a.ConnectTo(c, t)
}

// ConnectTo is Connect for a command that has read its target already.
func (a *App) ConnectTo(c *cli.Context, t Target) (*client.Client, error) {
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

func (a *App) noteSlow(limit time.Duration, reason string) {
	a.Notef("still trying, for up to %s: %s", limit, reason)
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
			o.Slow = func(reason string) { a.noteSlow(limit, reason) }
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
	cl, err := t.ConnectWith(a.requestOptions(c))
	if err == nil {
		a.Notef("cluster %s", t)
	}
	return cl, err
}

// Connect returns a client with the default options. The caller closes it.
func (t Target) Connect() (*client.Client, error) { return t.ConnectWith(client.Options{}) }

// ConnectWith is Connect with additional client options.
func (t Target) ConnectWith(o client.Options) (*client.Client, error) {
	if t.Kind == roll.KindGeneric {
		return nil, WithHint(Usagef("cluster %s is not a tidal cluster: it has a recipe for %s", t.Name, cmp.Or(t.Profile, "another system")), "`tidal status`, `check`, `top`, `wait ready`, `roll` and `certs check|renew|rotate` work on it")
	}
	o.Endpoints = t.Endpoints
	o.Choose = true
	o.Dial = t.dial
	if err := t.expectCluster(&o); err != nil {
		return nil, err
	}
	o.Credentials = t.enrolledFolder()
	if o.Credentials != "" {
		o.RenewalFailed = t.warnRenewal()
	} else if t.Files() != (pki.Files{}) {
		t.renewOwn()
		pair, err := pki.LoadClient(t.Files(), time.Now())
		if err != nil {
			return nil, t.explainUnusableCertificates(err)
		}
		o.TLS = pair.ClientTLS(certsInterval)
		o.Renewed = func() uint64 { return pair.Renewed(certsInterval) }
	}
	if t.KubeContext != "" || kube.Forwarded(t.Endpoints) {
		tunnel := kube.NewTunnel(t.KubeContext)
		o.Tunnel = tunnel
		o.Dial = tunnel.DialContext
	}
	cl, err := client.New(o)
	if _, file := errors.AsType[*fs.PathError](err); file {
		return nil, WithCode(ExitConfig, err)
	}
	if err != nil && t.Name != "" {
		return nil, WithHint(WithCode(ExitConfig, fmt.Errorf("cluster %s: %w", t.Name, err)), "its endpoints are in the operator's file: "+ContextsHint)
	}
	return cl, WithCode(ExitUsage, err)
}

// explainUnusableCertificates says where the files of a target come from. Without a context, the files may be those of
// another system, so the hints name the flags and not the files of `tidal certs gen`.
func (t Target) explainUnusableCertificates(err error) error {
	hasContext := t.Name != ""
	_, isOfOtherAuthority := errors.AsType[x509.UnknownAuthorityError](err)

	switch {
	case hasContext && errors.Is(err, fs.ErrNotExist):
		return WithHint(fmt.Errorf("context %s: %w", t.Name, err),
			"if that cluster is gone, `tidal context remove "+t.Name+"`; `tidal context list` shows the others")
	case hasContext:
		return err
	case t.lendingRecipe != "":
		err = fmt.Errorf("--endpoint uses the certificates of the current context %s, which is no tidal cluster: %w", t.lendingRecipe, err)
		return WithHint(err, "for a node of tidal, give --ca, --cert and --key; "+forOtherSystems)
	case t.CA == "":
		return WithHint(err, "add --ca with the authority that has signed the servers' certificates, such as the bundle.crt of a tidal cluster")
	case isOfOtherAuthority:
		return WithHint(err, "--ca and --cert must be of the same authority, and --cert holds the certificate and then its intermediate, if it has one")
	}
	return err
}

// Expired reports whether an error comes from a certificate that has expired, or is not valid yet.
func Expired(err error) bool {
	invalid, ok := errors.AsType[x509.CertificateInvalidError](err)
	return ok && invalid.Reason == x509.Expired
}
