package etcd

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"tidal/node/internal/rows/kv"
)

const (
	// readyService is the name under which gRPC's health service reports what /readyz does. Without a name it reports,
	// as at etcd, only that the node takes calls: a probe that restarts nodes must not do so for a lost quorum.
	readyService = "ready"
	healthPoll   = time.Second
)

func (s *Service) health(service string) healthpb.HealthCheckResponse_ServingStatus {
	switch {
	case service != "" && service != readyService:
		return healthpb.HealthCheckResponse_SERVICE_UNKNOWN
	case service == readyService && !s.o.Ready():
		return healthpb.HealthCheckResponse_NOT_SERVING
	}
	return healthpb.HealthCheckResponse_SERVING
}

func (c *call) checkHealth(_ context.Context, req *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	now := c.s.health(req.GetService())
	if now == healthpb.HealthCheckResponse_SERVICE_UNKNOWN {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	return &healthpb.HealthCheckResponse{Status: now}, nil
}

// serveHealth sends the status of a service, and then its changes.
func serveHealth(ctx context.Context, c *call) error {
	var req healthpb.HealthCheckRequest
	var body kv.Body
	defer body.Release()
	if err := c.receiveOne(ctx, &req, &body); err != nil {
		return err
	}
	var poll <-chan time.Time
	if req.GetService() == readyService {
		poll = time.Tick(healthPoll)
	}
	for sent := healthpb.HealthCheckResponse_UNKNOWN; ; {
		if now := c.s.health(req.GetService()); now != sent {
			if err := c.send(ctx, &healthpb.HealthCheckResponse{Status: now}, nil); err != nil {
				return err
			}
			sent = now
		}
		select {
		case <-poll:
		case <-c.ending:
			return errStopping
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
