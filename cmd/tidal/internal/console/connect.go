package console

import (
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/client"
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
