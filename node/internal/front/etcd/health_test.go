package etcd_test

import (
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

func TestHealthServiceNeedsNoCertificateAndReportsReadinessOnlyByName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newTLSRig(t)
		g.unready.Store(true)
		health := healthpb.NewHealthClient(g.dialTLS(nil))
		if resp, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{}); resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
			t.Errorf("got %v, %v", resp, err)
		}
		if _, err := health.Check(t.Context(), &healthpb.HealthCheckRequest{Service: "other"}); status.Code(err) != codes.NotFound {
			t.Errorf("an unknown service: %v", err)
		}
		stream, err := health.Watch(t.Context(), &healthpb.HealthCheckRequest{Service: "ready"})
		must(t, err)
		for _, want := range []healthpb.HealthCheckResponse_ServingStatus{healthpb.HealthCheckResponse_NOT_SERVING, healthpb.HealthCheckResponse_SERVING} {
			if resp, failed := stream.Recv(); resp.GetStatus() != want {
				t.Errorf("got %v, %v; want %v", resp, failed, want)
			}
			g.unready.Store(false)
		}
		g.DrainEtcdClients()
		_, err = stream.Recv()
		requireStatus(t, err, rpctypes.ErrGRPCStopped)
	})
}
