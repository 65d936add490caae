package system

import "context"

// MemberTLS is implemented by a Cluster whose members talk to each other on ports of their own.
type MemberTLS interface {
	// MemberPorts returns the ports at which a node serves TLS to the other members. It leaves out those
	// without TLS.
	MemberPorts(ctx context.Context, node string) ([]MemberPort, error)
}

// MemberPort is a port between members. A connection to it begins with the handshake of TLS.
type MemberPort struct {
	// RecipeHost is the host at which tidal has reached the node.
	RecipeHost string
	// AdvertisedHost is the host that the system names for this port. It may be empty, or a wildcard such as 0.0.0.0.
	AdvertisedHost string
	Port           string
}
