package serverconfig

import (
	"fmt"
	"net"
	"strings"

	"tidal/cmd/tidal/e2e/harness"
)

// natsClusterName is the name of every cluster.
const natsClusterName = "prod"

// NATS is a server of NATS. Each address is HOST:PORT.
type NATS struct {
	Name           string // If it is empty, the server makes one up.
	ClientAddress  string
	MonitorAddress string
	// RouteAddress is the address for the other servers. If it is empty, the server runs alone.
	RouteAddress string
	Routes       []string // These are the route addresses that the server calls.
	StoreDir     string   // If it is empty, the server has no JetStream.
	ClientTLS    NATSTLS

	// Only File knows the following fields.

	MonitorHasTLS bool // The monitor then serves the certificate of ClientTLS.
	RouteTLS      NATSTLS
	// InJetStream and InCluster are further settings in those blocks, and AtTop are further lines of the file.
	InJetStream, InCluster, AtTop []string
}

// NATSTLS is the TLS of one port. Without a certificate the port is plaintext, and with an authority it demands a
// certificate of the other side.
type NATSTLS struct {
	harness.Files

	Further []string // These are further settings in the block, which Args does not know.
}

// Block returns the settings as a block of the file.
func (t NATSTLS) Block() string {
	settings := []string{fmt.Sprintf("cert_file: %q", t.Cert), fmt.Sprintf("key_file: %q", t.Key)}
	if t.CA != "" {
		settings = append(settings, fmt.Sprintf("ca_file: %q", t.CA), "verify: true")
	}
	return natsBlock("tls", append(settings, t.Further...))
}

// File returns the text of the server's configuration file. Each block has one line, so that a test can edit it.
func (n NATS) File() string {
	monitorScheme := "http"
	if n.MonitorHasTLS {
		monitorScheme = "https"
	}
	lines := []string{fmt.Sprintf("listen: %q", n.ClientAddress), fmt.Sprintf("%s: %q", monitorScheme, n.MonitorAddress)}
	if n.Name != "" {
		lines = append(lines, "server_name: "+n.Name)
	}
	if n.ClientTLS.Cert != "" {
		lines = append(lines, n.ClientTLS.Block())
	}

	if n.StoreDir != "" {
		settings := []string{fmt.Sprintf("store_dir: %q", n.StoreDir)}
		lines = append(lines, natsBlock("jetstream", append(settings, n.InJetStream...)))
	}
	if n.RouteAddress != "" {
		lines = append(lines, n.clusterBlock())
	}

	lines = append(lines, n.AtTop...)
	return strings.Join(lines, "\n") + "\n"
}

func (n NATS) clusterBlock() string {
	var routes []string
	for _, address := range n.Routes {
		routes = append(routes, fmt.Sprintf(`"nats-route://%s"`, address))
	}

	settings := []string{"name: " + natsClusterName, fmt.Sprintf("listen: %q", n.RouteAddress), "routes: [" + strings.Join(routes, ", ") + "]"}
	if n.RouteTLS.Cert != "" {
		settings = append(settings, n.RouteTLS.Block())
	}
	return natsBlock("cluster", append(settings, n.InCluster...))
}

func natsBlock(name string, settings []string) string {
	return name + " { " + strings.Join(settings, ", ") + " }"
}

// Args returns the arguments of a server that has no configuration file. Its monitor listens on the host of its clients.
func (n NATS) Args() []string {
	// A malformed address leaves empty values, which the server refuses.
	host, clientPort, _ := net.SplitHostPort(n.ClientAddress)
	_, monitorPort, _ := net.SplitHostPort(n.MonitorAddress)

	args := []string{"--addr", host, "--port", clientPort, "--http_port", monitorPort}
	if n.Name != "" {
		args = append(args, "--name", n.Name)
	}
	if n.ClientTLS.Cert != "" {
		args = append(args, "--tls", "--tlscert", n.ClientTLS.Cert, "--tlskey", n.ClientTLS.Key)
	}
	if n.ClientTLS.CA != "" {
		args = append(args, "--tlsverify", "--tlscacert", n.ClientTLS.CA)
	}

	if n.StoreDir != "" {
		args = append(args, "--jetstream", "--store_dir", n.StoreDir)
	}
	if n.RouteAddress != "" {
		routes := "nats://" + strings.Join(n.Routes, ",nats://")
		args = append(args, "--cluster_name", natsClusterName, "--cluster", "nats://"+n.RouteAddress, "--routes", routes)
	}
	return args
}
