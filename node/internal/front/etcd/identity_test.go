package etcd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func requireUnauthenticated(t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	if err := put(t.Context(), conn); status.Code(err) != codes.Unauthenticated {
		t.Fatalf("got the error %v, want Unauthenticated", err)
	}
}

func TestCertificateIsParsedOnceButItsRevocationRefusesTheNextCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newTLSRig(t)
		conn := g.dialTLS(nil, certificate(t, time.Hour))
		must(t, put(t.Context(), conn))
		afterFirstCall := g.identifications.Load()
		must(t, put(t.Context(), conn))
		if g.identifications.Load() != afterFirstCall {
			t.Error("the second call parsed the certificate again")
		}
		g.isRevoked.Store(true)
		requireUnauthenticated(t, conn)
	})
}

func TestRefusedCertificateIsNotRememberedAsAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newTLSRig(t)
		g.hasNoRole.Store(true)
		conn := g.dialTLS(nil, certificate(t, time.Hour))
		requireUnauthenticated(t, conn)
		requireUnauthenticated(t, conn)
	})
}

func TestClientWithoutTLSIsIdentifiedForEachCall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		conn := g.dial()
		must(t, put(t.Context(), conn))
		g.hasNoRole.Store(true)
		requireUnauthenticated(t, conn)
	})
}
