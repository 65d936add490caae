package serverconfig

import (
	"cmp"
	"strings"

	"tidal/cmd/tidal/e2e/harness"
)

// Etcd is a member of etcd.
type Etcd struct {
	Name, Data         string
	ClientURL, PeerURL string
	// HTTPURL takes the JSON gateway and the metrics from ClientURL. Set it to measure etcd at its best: on a shared port it
	// serves gRPC through net/http.
	HTTPURL string
	Members []string      // each as NAME=PEER_URL; none: only this one
	Joins   bool          // the cluster exists
	TLS     harness.Files // for each URL with https, which then demands certificates
}

// Args returns the arguments of etcd.
func (m Etcd) Args() []string {
	args := []string{
		"--name", m.Name, "--data-dir", m.Data,
		"--listen-client-urls", m.ClientURL, "--advertise-client-urls", m.ClientURL,
		"--listen-peer-urls", m.PeerURL, "--initial-advertise-peer-urls", m.PeerURL,
		"--initial-cluster", cmp.Or(strings.Join(m.Members, ","), m.Name+"="+m.PeerURL),
	}
	if m.HTTPURL != "" {
		args = append(args, "--listen-client-http-urls", m.HTTPURL)
	}
	if m.Joins {
		args = append(args, "--initial-cluster-state", "existing")
	}
	if strings.HasPrefix(m.ClientURL, "https:") {
		args = append(args, "--client-cert-auth")
		args = append(args, m.TLS.FlagsNamed("--trusted-ca-file", "--cert-file", "--key-file")...)
	}
	if strings.HasPrefix(m.PeerURL, "https:") {
		args = append(args, "--peer-client-cert-auth")
		args = append(args, m.TLS.FlagsNamed("--peer-trusted-ca-file", "--peer-cert-file", "--peer-key-file")...)
	}
	return args
}
