package authority

import (
	"context"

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
	LocalStatus(ctx context.Context, endpoint string) (api.LocalStatus, error)
	DeliverCerts(ctx context.Context, endpoint string, d api.Delivery) (api.Certificates, error)
	IssuerKey(ctx context.Context, endpoint string) (api.IssuerKey, error)
}

// Metadata holds the cluster's records of certificates.
type Metadata interface {
	Registry(ctx context.Context) (api.Registry, error)
	PublishTrust(ctx context.Context, t api.SignedTrust) error
	Revoked(ctx context.Context) ([]api.Revocation, error)
	Rotation(ctx context.Context) (api.Rotation, error)
	Rotate(ctx context.Context, r api.Rotation) error
}
