package etcdmove

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"tidal/node/kit/fault"
	"tidal/node/kit/usertext"
)

// maxPEM is the size of the largest file of certificates.
const maxPEM = 4 << 20

const tlsHint = "--etcd-cacert, --etcd-cert and --etcd-key take the files that etcdctl uses"

// EtcdOptions say how to reach an etcd.
type EtcdOptions struct {
	URLs           string // with commas
	URLFlag        string // that has the URLs, for errors
	CA, Cert, Key  string // files
	RequireTLS     bool
	User, Password string
	Patience       time.Duration // for a call with its retries
}

// Connect returns a client, without dialing.
func Connect(o EtcdOptions) (*Etcd, error) {
	addresses, secure, err := parseURLs(o.URLs, o.CA != "" || o.Cert != "")
	if err != nil {
		return nil, fault.Usagef("--%s: %v", o.URLFlag, err)
	}
	e := &Etcd{name: o.URLs, patience: o.Patience, user: o.User, password: o.Password}
	transport := insecure.NewCredentials()
	if !secure && o.RequireTLS {
		return nil, fault.Usagef("--etcd-cacert, --etcd-cert and --etcd-key need an https URL in --%s", o.URLFlag)
	}
	if secure {
		conf, bad := loadTLS(o.CA, o.Cert, o.Key)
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

// Close ends the connection, after all calls.
func (e *Etcd) Close() {
	_ = e.conn.Close() // it fails only if it is closed already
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
		addresses = append(addresses, resolver.Address{Addr: u.Host, ServerName: u.Host})
		secure = u.Scheme == "https"
	}
	return addresses, secure, nil
}

// loadTLS reads the files that are named. Package pki cannot: it accepts only certificates with tidal's identities.
func loadTLS(ca, cert, key string) (*tls.Config, error) {
	if (cert == "") != (key == "") {
		return nil, fault.Usagef("--etcd-cert and --etcd-key go together")
	}
	unusable := func(err error) error { return fault.WithHint(fault.WithCode(fault.Config, err), tlsHint) }
	text := map[string][]byte{}
	for _, path := range []string{ca, cert, key} {
		if path == "" {
			continue
		}
		b, err := usertext.ReadFile(path, maxPEM)
		if err != nil {
			return nil, unusable(err)
		}
		text[path] = b
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text[ca]) {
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
