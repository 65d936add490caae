package authority

import (
	"context"
	"fmt"

	"tidal/node/api"
)

// Cluster is a running cluster. client.Client implements it.
type Cluster interface {
	Nodes
	Metadata
}

// Nodes lists the members, and calls single ones.
type Nodes interface {
	Status(ctx context.Context) (api.Status, error)
	FreshStatus(ctx context.Context) (api.Status, error)
	Level(ctx context.Context) (api.ClusterLevel, error)
	LocalStatus(ctx context.Context, endpoint string) (api.LocalStatus, error)
	DeliverCerts(ctx context.Context, endpoint string, d api.Delivery) (api.Certificates, error)
	IssuerKey(ctx context.Context, endpoint string) (api.IssuerKey, error)
}

// Metadata holds the cluster's records of certificates.
type Metadata interface {
	Registry(ctx context.Context) (api.Registry, error)
	PublishTrust(ctx context.Context, t api.SignedTrust) error
	Revoked(ctx context.Context) ([]api.Revocation, error)
	Revoke(ctx context.Context, r api.Revocation) error
	Rotation(ctx context.Context) (api.Rotation, error)
	Rotate(ctx context.Context, r api.Rotation) error
}

// KeysLevel is the feature level from which nodes replace their keys and names, and send a bridge.
const KeysLevel = 4

// HasKeysLevel reports whether a cluster is at KeysLevel or above.
func HasKeysLevel(ctx context.Context, cl Cluster) (bool, error) {
	level, err := cl.Level(ctx)
	if err != nil {
		return false, fmt.Errorf("ask for the feature level: %w", err)
	}
	return level.Level >= KeysLevel, nil
}
