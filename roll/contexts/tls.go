package contexts

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"

	"tidal/node/kit/fault"
	"tidal/node/kit/usertext"
	"tidal/pki"
)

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
