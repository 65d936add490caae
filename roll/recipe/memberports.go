package recipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"tidal/pki/handshake"
	"tidal/roll/internal/system"
)

// This file finds the ports at which the members of a cluster serve TLS to each other.

// valueCheckMemberPorts is the value of a recipe that keeps tidal away from those ports if it is "false".
const valueCheckMemberPorts = "check_member_ports"

// MemberPorts returns the addresses at which a node serves TLS to the other members, as the system itself
// tells them. It leaves out those that tls.served has.
//
// It returns none if the recipe's profile knows no such ports, or if the value check_member_ports is
// "false". It fails if the system cannot be asked, but not if a port cannot be reached.
func (c *Cluster) MemberPorts(ctx context.Context, node string) ([]*url.URL, error) {
	m, err := c.Config.member(node)
	if err != nil {
		return nil, err
	}
	ports, err := c.askForMemberPorts(ctx, m)
	if err != nil {
		return nil, err
	}

	var addresses []*url.URL
	for _, port := range ports {
		candidates := candidateAddresses(port)
		if slices.ContainsFunc(candidates, func(candidate *url.URL) bool { return hasAddress(m.served, candidate) }) {
			continue
		}

		address := candidates[0]
		if len(candidates) > 1 {
			address, _, _ = c.firstHandshake(ctx, candidates) // The caller's own handshake reports a failure.
		}
		if !hasAddress(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses, nil
}

func (c *Cluster) askForMemberPorts(ctx context.Context, m *member) ([]system.MemberPort, error) {
	if c.Config.profile == nil || m.vars[valueCheckMemberPorts] == "false" {
		return nil, nil
	}
	source, hasMemberPorts := c.builtIn().(system.MemberTLS)
	if !hasMemberPorts {
		return nil, nil
	}

	ports, err := source.MemberPorts(ctx, m.id)
	if err != nil {
		return nil, fmt.Errorf("ask for its ports between members: %w", c.profileError(err))
	}
	return ports, nil
}

// candidateAddresses returns the addresses at which tidal may reach a port, the best one first.
//
// The recipe's host is known to lead to the node, whereas an advertised one is often private. The latter
// is still worth a try, because the port may listen only there.
func candidateAddresses(port system.MemberPort) []*url.URL {
	candidates := []*url.URL{{Host: net.JoinHostPort(port.RecipeHost, port.Port)}}
	advertised := &url.URL{Host: net.JoinHostPort(port.AdvertisedHost, port.Port)}

	isWildcard := port.AdvertisedHost == "" || net.ParseIP(port.AdvertisedHost).IsUnspecified()
	leadsToWrongMachine := isLoopback(port.AdvertisedHost) && !isLoopback(port.RecipeHost)
	if isWildcard || leadsToWrongMachine || hasAddress(candidates, advertised) {
		return candidates
	}
	return append(candidates, advertised)
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

func hasAddress(addresses []*url.URL, wanted *url.URL) bool {
	return slices.ContainsFunc(addresses, func(address *url.URL) bool { return strings.EqualFold(address.Host, wanted.Host) })
}

// firstHandshake returns the first of the candidates that presents a certificate, and its chain. If none
// does, it returns the first candidate with its failure.
func (c *Cluster) firstHandshake(ctx context.Context, candidates []*url.URL) (*url.URL, []*x509.Certificate, error) {
	// A server logs each client that it refuses, so tidal presents its certificate in case that is accepted.
	own := c.clientCertificates()

	var firstFailure error
	for _, address := range candidates {
		limited, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
		result, err := handshake.Try(limited, address, own)
		cancel()
		if err == nil {
			return address, result.Chain, nil
		}
		firstFailure = cmp.Or(firstFailure, err)
	}
	return candidates[0], nil, firstFailure
}
