package monitor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/usertext"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// Open returns the cluster of a generic target, and its journal, which the caller closes. It
// contacts no node and writes no file.
func Open(selector contexts.Selector, t contexts.Target) (*recipe.Cluster, Journal, error) {
	path, err := selector.ContextsPath()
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
	journal, err := openJournal(selector, path, t)
	if err != nil {
		return nil, nil, err
	}
	cluster := &recipe.Cluster{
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
func Read(path string, t contexts.Target) (*recipe.Config, error) {
	conf, err := recipe.Read(t.Name, &t.Settings)
	if err == nil {
		return conf, nil
	}
	message := fmt.Sprintf("cluster %s: %s", t.Name, strings.ReplaceAll(err.Error(), "\n", "; "))
	if invalid, ok := errors.AsType[*recipe.ExpressionError](err); ok {
		key := append([]string{"clusters", t.Name}, strings.Split(invalid.Key, ".")...)
		message = fmt.Sprintf("%s: cluster %s: %v", contexts.PlaceOfSetting(path, key, invalid.LinesBefore), t.Name, invalid)
	}
	return nil, fault.WithHint(fault.WithCode(fault.Config, errors.New(message)), "a recipe is part of the operator's file: "+contexts.ContextsHint)
}

// CheckReferences checks what a recipe refers to: its journal's cluster and, unless fileOnly is
// set, its certificates.
func CheckReferences(selector contexts.Selector, path string, t contexts.Target, fileOnly bool) error {
	if _, _, err := journalPlace(selector, path, t); err != nil || fileOnly {
		return err
	}
	if _, err := ProbeClient(t.Files()); err != nil {
		return fmt.Errorf("cluster %s: %w", t.Name, err)
	}
	return nil
}

// CheckSecrets fails if the environment lacks a secret of the recipe.
func CheckSecrets(conf *recipe.Config) error {
	return fault.WithHint(fault.WithCode(fault.Config, conf.CheckSecrets()), "export it, or take it out of the cluster's secrets in the operator's file")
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
			return nil, fault.WithCode(fault.Config, fmt.Errorf("read the trusted authorities: %w", err))
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text) {
			return nil, fault.WithCode(fault.Config, fmt.Errorf("%s holds no certificate", files.CA))
		}
	}
	if files.Cert != "" || files.Key != "" {
		pair, err := readPair(files.Cert, files.Key)
		if err != nil {
			return nil, fault.WithCode(fault.Config, fmt.Errorf("read the client certificate: %w", err))
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return conf, nil
}

// expiryOfClientCertificate returns an error if the certificate with which tidal connects has expired.
func expiryOfClientCertificate(t contexts.Target) error {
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
