package etcd

import (
	"cmp"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/load/etcdmove"
)

// etcdFlags returns etcdctl's flags for TLS and passwords. They have a prefix, because --cert and --key are tidal's.
func etcdFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "etcd-cacert", Usage: "verify etcd by the authorities in `FILE`", DefaultText: "$ETCDCTL_CACERT, or those of the system"},
		&cli.StringFlag{Name: "etcd-cert", Usage: "`FILE` with a client certificate for etcd", DefaultText: "$ETCDCTL_CERT"},
		&cli.StringFlag{Name: "etcd-key", Usage: "`FILE` with the key of that certificate", DefaultText: "$ETCDCTL_KEY"},
		&cli.StringFlag{Name: "etcd-user", Usage: "`USER` of etcd, whose password is in $ETCDCTL_PASSWORD", DefaultText: "$ETCDCTL_USER"},
	}
}

// setting returns the value of a flag of etcdFlags, or of etcdctl's variable.
func (a *app) setting(c *cli.Context, name string) string {
	variable, _ := a.Env("ETCDCTL_" + strings.ToUpper(name))
	return cmp.Or(c.String("etcd-"+name), variable)
}

const passwordHint = "give only the name of the user, and export ETCDCTL_PASSWORD"

// connectEtcd returns a client for the URLs in a flag, without dialing.
func (a *app) connectEtcd(c *cli.Context, urlFlag string) (*etcdmove.Etcd, error) {
	if strings.Contains(c.String("etcd-user"), ":") {
		err := fault.Usagef("--etcd-user has a password, and other users of this machine can read the arguments of a process")
		return nil, fault.WithHint(err, passwordHint)
	}

	o := etcdmove.EtcdOptions{
		URLs: c.String(urlFlag), URLFlag: urlFlag, Patience: console.Timeout(c), User: a.setting(c, "user"),
		CA: a.setting(c, "cacert"), Cert: a.setting(c, "cert"), Key: a.setting(c, "key"),
		RequireTLS: c.IsSet("etcd-cacert") || c.IsSet("etcd-cert") || c.IsSet("etcd-key"),
	}
	o.Password, _ = a.Env("ETCDCTL_PASSWORD")
	if o.Password == "" && o.User != "" {
		o.User, o.Password, _ = strings.Cut(o.User, ":")
		if o.Password == "" {
			return nil, fault.WithHint(fault.Usagef("--etcd-user has no password"), passwordHint)
		}
	}
	return etcdmove.Connect(o)
}
