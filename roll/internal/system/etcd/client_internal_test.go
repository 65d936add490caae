package etcd

import (
	"errors"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestOnlyTheRefusalOfALearnerIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := []error{
			status.Error(codes.Unavailable, "etcdserver: rpc not supported for learner"), // as etcd 3.4 sends it
			rpctypes.ErrGRPCNotSupportedForLearner,
			rpctypes.ErrGRPCTimeout,
			nil,
		}
		err := pastLearners(t.Context(), func() error {
			next := answers[0]
			answers = answers[1:]
			return next
		})
		if !errors.Is(err, rpctypes.ErrTimeout) {
			t.Errorf("the result is %v, want the timeout", err)
		}
	})
}
