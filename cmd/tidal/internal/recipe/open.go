package recipe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/usertext"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/generic"
)

// Open returns the cluster of a generic target, and its journal, which the caller closes. It
// contacts no node and writes no file.
func Open(a *shell.App, t shell.Target) (*generic.Cluster, Journal, error) {
	path, err := a.ContextsPath()
	if err != nil {
		return nil, nil, err
	}
	conf, err := Read(path, t)
	if err != nil {
		return nil, nil, err
	}
	probes, err := ProbeClient(t.Files())
	if err != nil {
		return nil, nil, err
	}
	journal, err := openJournal(a, path, t)
	if err != nil {
		return nil, nil, err
	}
	cluster := &generic.Cluster{
		Config: conf,
		HTTP:   probes,
		Env:    []string{"TIDAL_ROLL_CA=" + t.CA, "TIDAL_ROLL_CERT=" + t.Cert, "TIDAL_ROLL_KEY=" + t.Key},
		Holds: func(ctx context.Context, h roll.Hold) error {
			_, lost := journal.ChangeRoll(ctx, api.RollRenew, h.Roll, api.RollChange{Epoch: h.Epoch})
			return lost
		},
	}
	return cluster, journal, nil
}

// Read validates the recipe of a target, which comes from the operator's file at path.
func Read(path string, t shell.Target) (*generic.Config, error) {
	conf, err := generic.Read(t.Name, &t.Settings)
	if err == nil {
		return conf, nil
	}
	message := fmt.Sprintf("cluster %s: %s", t.Name, strings.ReplaceAll(err.Error(), "\n", "; "))
	if invalid, ok := errors.AsType[*generic.ExpressionError](err); ok {
		key := append([]string{"clusters", t.Name}, strings.Split(invalid.Key, ".")...)
		message = fmt.Sprintf("%s: cluster %s: %v", shell.PlaceOfSetting(path, key, invalid.LinesBefore), t.Name, invalid)
	}
	return nil, shell.WithHint(shell.WithCode(shell.ExitConfig, errors.New(message)), "a recipe is part of the operator's file: "+shell.ContextsHint)
}

// CheckReferences checks what a recipe refers to: its journal's cluster and, unless fileOnly is
// set, its certificates.
func CheckReferences(a *shell.App, path string, t shell.Target, fileOnly bool) error {
	if _, _, err := journalPlace(a, path, t); err != nil || fileOnly {
		return err
	}
	if _, err := ProbeClient(t.Files()); err != nil {
		return fmt.Errorf("cluster %s: %w", t.Name, err)
	}
	return nil
}

// CheckSecrets fails if the environment lacks a secret of the recipe.
func CheckSecrets(conf *generic.Config) error {
	return shell.WithHint(shell.WithCode(shell.ExitConfig, conf.CheckSecrets()), "export it, or take it out of the cluster's secrets in the operator's file")
}

// ProbeClient returns the HTTP client for probes. It reuses no connections, so each probe
// reaches the current process.
func ProbeClient(files pki.Files) (*http.Client, error) {
	conf, err := ClientTLS(files)
	if err != nil {
		return nil, err
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}, nil
}

// ClientTLS reads the files of a client of any system. Each of them is optional.
func ClientTLS(files pki.Files) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if files.CA != "" {
		text, err := usertext.ReadFile(files.CA, maxPEM)
		if err != nil {
			return nil, shell.WithCode(shell.ExitConfig, fmt.Errorf("read the trusted authorities: %w", err))
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text) {
			return nil, shell.WithCode(shell.ExitConfig, fmt.Errorf("%s holds no certificate", files.CA))
		}
	}
	if files.Cert != "" || files.Key != "" {
		pair, err := readPair(files.Cert, files.Key)
		if err != nil {
			return nil, shell.WithCode(shell.ExitConfig, fmt.Errorf("read the client certificate: %w", err))
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}

// expiryOfClientCertificate returns an error if the certificate with which tidal connects has expired.
func expiryOfClientCertificate(t shell.Target) error {
	own, err := pki.ReadCert(t.Cert)
	if err != nil || time.Now().Before(own.NotAfter) {
		return nil //nolint:nilerr // A recipe needs no certificate, and Open reports one that cannot be read.
	}
	return fmt.Errorf("the recipe's client certificate has expired: %s was valid until %s", t.Cert, own.NotAfter.Format(time.RFC3339))
}

// maxPEM is the size limit of a file of certificates or of a key, in bytes.
const maxPEM = 4 << 20

// readPair reads a certificate of any system, to which pki's rules for tidal's do not apply.
func readPair(certPath, keyPath string) (tls.Certificate, error) {
	cert, err := usertext.ReadFile(certPath, maxPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := usertext.ReadFile(keyPath, maxPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
