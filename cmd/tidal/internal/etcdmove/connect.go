package etcdmove

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/limited"
)

// maxPEM is the size of the largest file of certificates.
const maxPEM = 4 << 20

const tlsHint = "--etcd-cacert, --etcd-cert and --etcd-key take the files that etcdctl uses"

// etcdFlags returns etcdctl's flags for TLS and passwords. They have a prefix, because --cert and --key are tidal's.
func etcdFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "etcd-cacert", Usage: "verify etcd by the authorities in `FILE`", DefaultText: "$ETCDCTL_CACERT, or those of the system"},
		&cli.StringFlag{Name: "etcd-cert", Usage: "`FILE` with a client certificate for etcd", DefaultText: "$ETCDCTL_CERT"},
		&cli.StringFlag{Name: "etcd-key", Usage: "`FILE` with the key of that certificate", DefaultText: "$ETCDCTL_KEY"},
		&cli.StringFlag{Name: "etcd-user", Usage: "`USER` of etcd, as NAME:PASSWORD, or as NAME with $ETCDCTL_PASSWORD", DefaultText: "$ETCDCTL_USER"},
	}
}

// setting returns the value of a flag of etcdFlags, or of etcdctl's variable.
func (a *app) setting(c *cli.Context, name string) string {
	variable, _ := a.Env("ETCDCTL_" + strings.ToUpper(name))
	return cmp.Or(c.String("etcd-"+name), variable)
}

// connectEtcd returns a client for the URLs in a flag, without dialing.
func (a *app) connectEtcd(c *cli.Context, urlFlag string) (*etcd, error) {
	ca, cert, key := a.setting(c, "cacert"), a.setting(c, "cert"), a.setting(c, "key")
	addresses, secure, err := parseURLs(c.String(urlFlag), ca != "" || cert != "")
	if err != nil {
		return nil, shell.Usagef("--%s: %v", urlFlag, err)
	}
	e := &etcd{name: c.String(urlFlag), patience: shell.Timeout(c), user: a.setting(c, "user")}
	if e.password, _ = a.Env("ETCDCTL_PASSWORD"); e.password == "" && e.user != "" {
		if e.user, e.password, _ = strings.Cut(e.user, ":"); e.password == "" {
			return nil, shell.WithHint(shell.Usagef("--etcd-user has no password"), "write NAME:PASSWORD, or set ETCDCTL_PASSWORD")
		}
	}
	transport := insecure.NewCredentials()
	if !secure && (c.IsSet("etcd-cacert") || c.IsSet("etcd-cert") || c.IsSet("etcd-key")) {
		return nil, shell.Usagef("--etcd-cacert, --etcd-cert and --etcd-key need an https URL in --%s", urlFlag)
	}
	if secure {
		conf, bad := loadTLS(ca, cert, key)
		if bad != nil {
			return nil, bad
		}
		transport = credentials.NewTLS(conf)
	}
	members := manual.NewBuilderWithScheme("etcd")
	members.InitialState(resolver.State{Addresses: addresses})
	e.conn, err = grpc.NewClient("etcd:///members", grpc.WithResolvers(members), grpc.WithTransportCredentials(transport), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	return e, err
}

// parseURLs reads a list of endpoints. As in etcdctl, one without a scheme uses TLS if certificates are given.
func parseURLs(list string, certificates bool) (addresses []resolver.Address, secure bool, _ error) {
	for i, text := range strings.Split(list, ",") {
		full := strings.TrimSpace(text)
		if !strings.Contains(full, "://") {
			full = map[bool]string{false: "http://", true: "https://"}[certificates] + full
		}
		u, err := url.Parse(full)
		switch {
		case err == nil && u.User != nil:
			return nil, false, errors.New("a URL of etcd has no user: use --etcd-user")
		case err != nil, u.Scheme != "http" && u.Scheme != "https", u.Hostname() == "", u.Port() == "", strings.Trim(u.RequestURI(), "/") != "":
			return nil, false, fmt.Errorf("%q is not a URL such as https://etcd.example.com:2379", text)
		case i > 0 && secure != (u.Scheme == "https"):
			return nil, false, errors.New("it mixes http and https")
		}
		addresses, secure = append(addresses, resolver.Address{Addr: u.Host, ServerName: u.Host}), u.Scheme == "https"
	}
	return addresses, secure, nil
}

// loadTLS reads the files that are named. Package pki cannot: it accepts only certificates with tidal's identities.
func loadTLS(ca, cert, key string) (*tls.Config, error) {
	if (cert == "") != (key == "") {
		return nil, shell.Usagef("--etcd-cert and --etcd-key go together")
	}
	unusable := func(err error) error { return shell.WithHint(shell.WithCode(shell.ExitConfig, err), tlsHint) }
	text := map[string][]byte{}
	for _, path := range []string{ca, cert, key} {
		if path == "" {
			continue
		}
		b, err := limited.ReadFile(path, maxPEM)
		if err != nil {
			return nil, unusable(err)
		}
		text[path] = []byte(strings.TrimPrefix(string(b), shell.ByteOrderMark))
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		if conf.RootCAs = x509.NewCertPool(); !conf.RootCAs.AppendCertsFromPEM(text[ca]) {
			return nil, unusable(fmt.Errorf("--etcd-cacert: %s has no certificate in PEM", ca))
		}
	}
	if cert != "" {
		pair, err := tls.X509KeyPair(text[cert], text[key])
		if err != nil {
			return nil, unusable(fmt.Errorf("--etcd-cert %s with --etcd-key %s: %w", cert, key, err))
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}
