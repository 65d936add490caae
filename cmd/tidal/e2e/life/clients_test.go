//go:build unix

package life_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
	"tidal/pki/certrules"
)

const (
	appHost     = "10.2.0.1"
	thiefHost   = "10.3.0.1"
	rowPath     = "/v1/tables/" + table + "/rows/" + rowKey
	requestTime = 5 * time.Second
)

// renewal is a row of the manual's table of programs.
type renewal int

const (
	byItself     renewal = iota // the Go client
	beforeUse                   // any program, with `tidal certs enrol`
	atStartOnly                 // one that cannot reload, with a long lifetime
	renewalKinds = iota
)

// application is an enrolled client.
type application struct {
	w         *world
	name, dir string
	renewal   renewal

	own    *client.Client // of byItself
	loaded *tls.Config    // of atStartOnly
	halt   func()         // ends the requests of atStartOnly
}

// enrol gives the application a new key, and starts it.
func (a *application) enrol() {
	a.w.t.Helper()
	args := []string{"certs", "token", "client", "--table", table}
	if a.renewal == atStartOnly {
		args = append(args, "--cert-ttl", "397d")
	}
	a.w.do("certs", "enrol", "--dir", a.dir, a.w.do(append(args, a.name+"=writer")...).stdout)
	a.restart()
}

// renew runs `tidal certs enrol`, which knows the cluster's present addresses only from its own folder.
func (a *application) renew() error {
	_, err := client.Folder{Dir: a.dir, Dial: a.w.net.DialFrom(appHost)}.Renew(a.w.t.Context())
	return err
}

func (a *application) restart() {
	a.w.t.Helper()
	a.stop()
	switch a.renewal {
	case byItself:
		a.own = must(client.New(client.Options{Credentials: a.dir, Endpoints: a.w.endpoints(), Dial: a.w.net.DialFrom(appHost), Timeout: requestTime}))
	case atStartOnly:
		a.w.await("renew "+a.name+" before its start", a.renew)
		a.loaded = loadTLS(a.dir)
		a.poll(a.loaded, a.w.endpoints())
	case beforeUse:
	}
}

// poll sends requests in the background, so that the nodes know the certificate in use.
func (a *application) poll(loaded *tls.Config, endpoints []string) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	a.halt = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		for i := 0; sleep.For(ctx, life/3); i++ {
			_, _ = a.w.get(ctx, appHost, loaded, endpoints[i%len(endpoints)]+rowPath) // the checks look at its requests
		}
	}()
}

func (a *application) stop() {
	if a.own != nil {
		a.own.Close()
	}
	if a.halt != nil {
		a.halt()
	}
	a.own, a.halt = nil, nil
}

// read reads a row through a node.
func (a *application) read(m *machine) error {
	ctx, loaded := a.w.t.Context(), a.loaded
	switch a.renewal {
	case byItself:
		_, err := a.own.Get(ctx, table, rowKey, client.ReadOptions{})
		return err
	case beforeUse:
		if err := a.renew(); err != nil {
			return err
		}
		loaded = loadTLS(a.dir)
	case atStartOnly:
	}
	_, err := a.w.get(ctx, appHost, loaded, m.url()+rowPath)
	return err
}

// loadTLS reads a folder as a program that knows nothing of tidal does.
func loadTLS(dir string) *tls.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(dir, certrules.BundleFile))))
	pair := must(tls.LoadX509KeyPair(filepath.Join(dir, certrules.CertFile), filepath.Join(dir, certrules.KeyFile)))
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}}
}

// get returns the body of a successful request on a new connection.
func (w *world) get(ctx context.Context, from string, c *tls.Config, url string) ([]byte, error) {
	web := http.Client{Timeout: requestTime, Transport: &http.Transport{TLSClientConfig: c, DialContext: w.net.DialFrom(from), DisableKeepAlives: true}}
	response, err := web.Do(must(http.NewRequestWithContext(ctx, http.MethodGet, url, nil)))
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d: %s", response.StatusCode, body)
	}
	return body, err
}

// revokedKey is a copy of a key that must stay out.
type revokedKey struct {
	what       string
	key, chain []byte // PEM
}

// copyKey copies the key and the certificate in a folder.
func copyKey(what, dir string) *revokedKey {
	return &revokedKey{what, must(os.ReadFile(filepath.Join(dir, certrules.KeyFile))), must(os.ReadFile(filepath.Join(dir, certrules.CertFile)))}
}

func (k *revokedKey) fingerprint() string {
	return certrules.KeyOf(must(x509.ParseCertificate(certrules.DecodePEM(k.chain)[0])))
}

// getsIn reports whether a node serves the key, with the certificate that it hands out for it or else the last one.
func (k *revokedKey) getsIn(m *machine) bool {
	ctx, c := m.w.t.Context(), &tls.Config{InsecureSkipVerify: true} // a thief verifies nothing
	if body, err := m.w.get(ctx, thiefHost, c.Clone(), m.url()+"/v1/certs/keys/"+k.fingerprint()); err == nil {
		var renewal api.Renewal
		check(json.Unmarshal(body, &renewal))
		k.chain = []byte(renewal.Chain)
	}
	pair := must(tls.X509KeyPair(k.chain, k.key))
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	_, err := m.w.get(ctx, thiefHost, c, m.url()+"/metrics") // the only route for both nodes and clients
	return err == nil
}
