package harness

import (
	"cmp"
	"slices"
	"strings"
)

// Node is a node of tidal that is configured by flags.
type Node struct {
	ID, Data string
	Cluster  string
	URL      string // at which it listens
	TLS      Files
}

// Args returns the arguments of tidal, without the founders or the nodes to join.
func (n Node) Args() []string {
	_, address, _ := strings.Cut(n.URL, "://")
	return slices.Concat([]string{
		"serve", "--node-id", n.ID, "--node-data", n.Data, "--node-listen", address, "--node-advertise", n.URL, "--cluster-name", n.Cluster,
	}, n.TLS.flags("--tls-ca", "--tls-cert", "--tls-key"))
}

// EtcdMember is a member of etcd.
type EtcdMember struct {
	Name, Data         string
	ClientURL, PeerURL string
	// HTTPURL takes the JSON gateway and the metrics from ClientURL. Set it to measure etcd at its best: on a shared port it
	// serves gRPC through net/http.
	HTTPURL string
	Members []string // each as NAME=PEER_URL; none: only this one
	Joins   bool     // the cluster exists
	TLS     Files    // for each URL with https, which then demands certificates
}

// Args returns the arguments of etcd.
func (m EtcdMember) Args() []string {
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
		args = append(args, m.TLS.flags("--trusted-ca-file", "--cert-file", "--key-file")...)
	}
	if strings.HasPrefix(m.PeerURL, "https:") {
		args = append(args, "--peer-client-cert-auth")
		args = append(args, m.TLS.flags("--peer-trusted-ca-file", "--peer-cert-file", "--peer-key-file")...)
	}
	return args
}
