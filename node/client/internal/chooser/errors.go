package chooser

import (
	"fmt"

	"tidal/node/api"
)

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string {
	return fmt.Sprintf("the endpoints belong to two clusters: %s to cluster id %s, %s to %s",
		e.Endpoints[0], e.Clusters[0], e.Endpoints[1], e.Clusters[1])
}

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	// Member is an address at which the expected cluster still answers. It is empty if the client
	// has not found such an address.
	Member string
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string {
	if e.Member == "" {
		return fmt.Sprintf("%s belongs to another cluster: its cluster id is %s, and %s is expected", e.Endpoint, e.Got, e.Want)
	}
	return fmt.Sprintf("%s belongs to another cluster: its cluster id has changed to %s, while %s still answers with the former id %s",
		e.Endpoint, e.Got, e.Member, e.Want)
}
