package serverconfig

import "tidal/cmd/tidal/e2e/harness"

// Valkey is a node of Valkey.
type Valkey struct {
	Host, Port string
	// BusPort is the port for the other nodes. If it is empty, the node runs outside cluster mode.
	BusPort string
	// Password is that of the default user, which the replicas use too. If it is empty, everybody is admitted.
	Password string
	// TLS makes every port demand TLS and a certificate, unless it is the zero value.
	TLS harness.Files
}

// Args returns the arguments of valkey-server. A test appends its further settings.
func (v Valkey) Args() []string {
	args := []string{"--bind", v.Host}

	hasTLS := v.TLS != harness.Files{}
	if hasTLS {
		args = append(args, "--port", "0", "--tls-port", v.Port)
		args = append(args, v.TLS.FlagsNamed("--tls-ca-cert-file", "--tls-cert-file", "--tls-key-file")...)
	} else {
		args = append(args, "--port", v.Port)
	}

	if v.Password == "" {
		args = append(args, "--protected-mode", "no")
	} else {
		args = append(args, "--requirepass", v.Password, "--primaryauth", v.Password)
	}

	if v.BusPort == "" {
		return args
	}

	// A node knows a peer by the source of its connections, which on loopback would be the same for all.
	args = append(args, "--bind-source-addr", v.Host)
	args = append(args, "--cluster-enabled", "yes", "--cluster-port", v.BusPort, "--repl-diskless-sync-delay", "0")
	if hasTLS {
		args = append(args, "--tls-cluster", "yes", "--tls-replication", "yes")
	}
	return args
}
