package nats

import (
	"regexp"
	"strings"
)

// This file handles the names that a server makes up at each start if its configuration has none, which only JetStream and
// gateways forbid. It then calls itself by its id, and its cluster by 22 random letters and digits.

func looksLikeGeneratedClusterName(name string) bool {
	return regexp.MustCompile(`^[0-9A-Za-z]{22}$`).MatchString(name)
}

func (i *serverInfo) hasGeneratedClusterName() bool {
	return i.Gateway.Name == "" && looksLikeGeneratedClusterName(i.Cluster.Name)
}

// mayShareClusterWith lets a generated name match any other. The servers agree on one name when they connect, but /varz
// keeps the name that a server had at the first request for that page. Their routes must then show that they are one cluster.
func (i *serverInfo) mayShareClusterWith(other *serverInfo) bool {
	if i.Cluster.Name == other.Cluster.Name {
		return true
	}

	areBothInClusters := i.Cluster.Name != "" && other.Cluster.Name != ""
	return areBothInClusters && (i.hasGeneratedClusterName() || other.hasGeneratedClusterName())
}

// isProvenToShareClusterWith needs the same name or a route, because a recipe may name a server of another unnamed cluster.
func (s *server) isProvenToShareClusterWith(other *server) bool {
	ownInfo, otherInfo := &s.info.Value, &other.info.Value
	if ownInfo.Cluster.Name == otherInfo.Cluster.Name {
		return ownInfo.Cluster.Name != ""
	}

	areConnected := s.hasRouteTo(other) || other.hasRouteTo(s)
	return areConnected && ownInfo.mayShareClusterWith(otherInfo)
}

// maskGeneratedNames gives all generated names in the fields of /varz one value. So a restart does not change them, but the
// loss of a configured name still shows.
func maskGeneratedNames(fields map[string]string) {
	const generated = "generated"

	if name := fields["server_name"]; name != "" && name == fields["server_id"] {
		fields["server_name"] = generated
	}
	if looksLikeGeneratedClusterName(strings.Trim(fields["cluster.name"], `"`)) {
		fields["cluster.name"] = generated
	}
}
