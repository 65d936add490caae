package node

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/disk/store"
	"tidal/node/kit/progress"
	"tidal/pki"
	"tidal/pki/certrules"
)

// addressTimeout limits the time for binding and dialling changed addresses to test them.
const addressTimeout = 3 * time.Second

// checkNextConfig returns an error if the configuration of the next start would take this node out
// of its cluster.
func (n *node) checkNextConfig(ctx context.Context) error {
	if n.o.NextConfig == nil {
		return nil
	}
	next, err := n.o.NextConfig()
	if err != nil {
		return nil //nolint:nilerr // Program.Check judges the file: the next binary may know more keys
	}
	if err = errors.Join(n.checkDisk(next), n.checkIdentity(next), n.checkAddresses(ctx, next)); err != nil {
		return &api.Error{
			Code:    api.CodeCheckFailed,
			Message: "the configuration does not fit the running node: " + err.Error(),
			Cause:   api.CauseConfigMismatch,
			Hint:    "the node keeps running unchanged; correct its file, or stop and start the node if the change is intended",
		}
	}
	return nil
}

// nextConfigHasUnknownKey reports whether the node's configuration file has a key that this binary
// does not know.
func (n *node) nextConfigHasUnknownKey() bool {
	if n.o.NextConfig == nil {
		return false
	}
	_, err := n.o.NextConfig()
	problem, isAboutKey := errors.AsType[*config.KeyError](err)
	return isAboutKey && problem.Unknown
}

// checkDisk returns an error if the next configuration does not point to the data directory that
// the node has open, or if it changes the disk reserve to more than the free space.
func (n *node) checkDisk(next config.Config) error {
	running := n.o.Config
	_, missing := os.Stat(next.Node.Data)
	lost := n.cluster.Formed() && (missing != nil || n.lock.Moved(next.Node.Data))
	if lost && next.Node.Data == running.Node.Data {
		return fmt.Errorf("the data directory %s has been moved or deleted", running.Node.Data)
	}
	if lost {
		return fmt.Errorf("node.data is %s, and the node has its data in %s", next.Node.Data, running.Node.Data)
	}
	if next.Disk.Reserve == running.Disk.Reserve || n.space.Full() {
		return nil
	}
	// Ignore the error, because a node can run without knowing its free space.
	space, known, _ := store.SpaceOf(n.o.Disk, running.Node.Data)
	if _, reserve := next.Disk.Sizes(space.Total); known && reserve > space.Free {
		return fmt.Errorf("disk.reserve is %s, more than is free: the disk would count as full", next.Disk.Reserve)
	}
	return nil
}

// checkIdentity returns an error if the next configuration changes the node's id or the cluster's
// name, or has TLS settings that the node's peers would not accept.
func (n *node) checkIdentity(next config.Config) error {
	running := n.o.Config
	switch {
	case !n.cluster.Formed(): // the change may be a correction that lets the node join
		return nil
	case next.Node.ID != running.Node.ID:
		return fmt.Errorf("node.id is %s, and the data belongs to node %s", next.Node.ID, running.Node.ID)
	case next.Cluster.Name != running.Cluster.Name:
		return fmt.Errorf("cluster.name is %s, and the data belongs to cluster %s", next.Cluster.Name, running.Cluster.Name)
	case len(n.cluster.View().Members) == 1 || !n.cluster.Lease.Held():
		// Skip the comparison with the running TLS settings, because no peer is known to accept those.
		return nil
	case next.Plaintext() != running.Plaintext():
		return fmt.Errorf("the node would use %s, and its peers use %s", next.Scheme(), running.Scheme())
	case next.Plaintext() || renew.Enrolled(next.TLSDir()):
		return nil
	case renew.Enrolled(running.TLSDir()):
		return fmt.Errorf("tls.dir is %s, and the node has its certificate in %s", next.TLSDir(), running.TLSDir())
	}

	keys, err := pki.LoadServer(certSetup(next).Files, next.Cluster.Name, next.Node.ID, time.Now())
	if err != nil {
		return err
	}

	trusted := func(root *x509.Certificate) bool { return slices.ContainsFunc(n.keys.Roots(), root.Equal) }
	if !slices.ContainsFunc(keys.Roots(), trusted) {
		return fmt.Errorf("tls.ca is %s, which has no root that the node trusts", next.TLS.CA)
	}
	againstRunningRoots := x509.VerifyOptions{Roots: certrules.Pool(n.keys.Roots()...), Intermediates: certrules.Pool(keys.Issuers()...)}
	if _, err = keys.Leaf().Verify(againstRunningRoots); err != nil {
		return fmt.Errorf("tls.cert is %s, which the running bundle does not accept: %w", next.TLS.Cert, err)
	}

	for _, c := range append(keys.Issuers(), keys.Leaf()) {
		if n.keys.Refuses(pki.Serial(c), certrules.KeyOf(c)) {
			return fmt.Errorf("tls.cert is %s, which is revoked", next.TLS.Cert)
		}
	}
	return nil
}

// checkAddresses returns an error if the node could not use the addresses in next. It tests each
// changed listen address by binding it, and checks the advertised address while those sockets are
// open.
func (n *node) checkAddresses(ctx context.Context, next config.Config) error {
	ctx, cancel := progress.WithTimeout(ctx, addressTimeout)
	defer cancel()

	running := n.o.Config
	for _, x := range []struct{ key, running, next string }{
		{"node.listen", running.Node.Listen, next.Node.Listen},
		{"metrics.listen", running.Metrics.Listen, next.Metrics.Listen},
	} {
		if x.next == x.running || x.next == "" {
			continue
		}
		host, port, _ := net.SplitHostPort(x.next) // the configuration is valid
		if _, held, _ := net.SplitHostPort(x.running); port == held {
			port = "0" // the node holds the port itself, so only the host can be tried
		}
		l, err := n.o.Listen(ctx, "tcp", net.JoinHostPort(host, port))
		if err != nil {
			return fmt.Errorf("%s is %s: %w", x.key, x.next, err)
		}
		defer l.Close() //nolint:errcheck // it accepts nothing
	}

	if next.Node.Listen == running.Node.Listen && next.Node.Advertise == running.Node.Advertise {
		return nil
	}
	if n.o.PortFixed {
		sameSocket := accepts(next.Node.Listen, running.Node.Listen) && accepts(running.Node.Listen, next.Node.Listen)
		if !sameSocket {
			return fmt.Errorf("node.listen is %s, and the supervisor passes the socket %s", next.Node.Listen, running.Node.Listen)
		}
	}
	return n.checkAdvertised(ctx, next)
}

// checkAdvertised returns an error if the next advertised address would not lead to this node.
func (n *node) checkAdvertised(ctx context.Context, next config.Config) error {
	running := n.o.Config
	advertised := config.HostPort(next.Node.Advertise)
	members := n.cluster.View().Members
	becomesLoopback := isLoopback(advertised) && !isLoopback(config.HostPort(running.Node.Advertise))
	if len(members) > 1 && becomesLoopback {
		return fmt.Errorf("node.advertise is %s, which other machines cannot reach", next.Node.Advertise)
	}

	for _, m := range members {
		if m.Node != running.Node.ID && config.HostPort(m.Address) == advertised {
			return fmt.Errorf("node.advertise is %s, the address of node %s", next.Node.Advertise, m.Node)
		}
	}

	acceptedNow := accepts(running.Node.Listen, advertised)
	acceptedNext := accepts(next.Node.Listen, advertised)
	switch {
	case acceptedNow && !acceptedNext:
		return fmt.Errorf("node.listen is %s, and node.advertise leads to %s", next.Node.Listen, advertised)
	case acceptedNext && !acceptedNow: // the address answers only after the restart
		return nil
	}

	conn, err := n.o.Dial(ctx, "tcp", advertised)
	if err != nil {
		return fmt.Errorf("node.advertise is %s: %w", next.Node.Advertise, err)
	}
	return conn.Close()
}

// isLoopback reports whether the host of an address is localhost or a loopback IP. It does not
// resolve other names, because a machine's own name often resolves to a loopback address on that
// machine and to a reachable address elsewhere.
func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address) // the address is valid
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// accepts reports whether a socket bound to the first argument would receive connections that are
// made to the second, assuming that both are addresses of the same machine. For example, ":7000"
// accepts "10.0.0.1:7000", and "127.0.0.1:7000" does not.
func accepts(listen, address string) bool {
	bound, boundErr := net.ResolveTCPAddr("tcp", listen)
	dialled, dialledErr := net.ResolveTCPAddr("tcp", address)
	if boundErr != nil || dialledErr != nil || bound.Port != dialled.Port {
		return false
	}
	return bound.IP == nil || bound.IP.IsUnspecified() || bound.IP.Equal(dialled.IP)
}
