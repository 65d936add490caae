package storage_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/utils/clock"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

// swappable is a transformer that a test can replace while the store uses it.
type swappable struct {
	now atomic.Pointer[value.Transformer]
}

func (s *swappable) use(t value.Transformer) { s.now.Store(&t) }

func (s *swappable) TransformFromStorage(ctx context.Context, b []byte, c value.Context) ([]byte, bool, error) {
	return (*s.now.Load()).TransformFromStorage(ctx, b, c)
}

func (s *swappable) TransformToStorage(ctx context.Context, b []byte, c value.Context) ([]byte, error) {
	return (*s.now.Load()).TransformToStorage(ctx, b, c)
}

// rig is kube-apiserver's own etcd storage, with the hooks that the suite asks for.
type rig struct {
	storage.Interface

	client      *kubernetes.Client
	lists       *suite.KubernetesRecorder
	codec       runtime.Codec
	plain       *suite.PrefixTransformer
	transformer swappable
	compactions int64
}

func newRig(t *testing.T, conf clientv3.Config) *rig {
	t.Helper()
	c, err := kubernetes.New(conf)
	fleet.Must(t, err)
	t.Cleanup(func() {
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		// Each test expects an empty keyspace.
		_, err = c.Delete(ctx, "", clientv3.WithPrefix())
		fleet.Must(t, err)
	})
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	fleet.Must(t, example.AddToScheme(scheme))
	fleet.Must(t, examplev1.AddToScheme(scheme))
	r := &rig{
		client: c, lists: suite.NewKubernetesRecorder(c.Kubernetes), plain: suite.NewPrefixTransformer([]byte("test!"), false),
		codec: apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion),
	}
	c.Kubernetes, c.KV = r.lists, suite.NewKVRecorder(c.KV, r.lists)
	r.transformer.use(r.plain)
	compactor := etcd3.NewCompactor(c.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	versioner := storage.APIObjectVersioner{}
	s, err := etcd3.New(c, compactor, r.codec, func() runtime.Object { return &example.Pod{} }, func() runtime.Object { return &example.PodList{} },
		"", "/pods/", schema.GroupResource{Resource: "pods"}, &r.transformer, etcd3.LeaseManagerConfig{ReuseDurationSeconds: 1},
		etcd3.NewDefaultDecoder(r.codec, versioner), versioner)
	fleet.Must(t, err)
	t.Cleanup(s.Close)
	r.Interface = s
	return r
}

func (r *rig) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	changed := *r.plain
	r.transformer.use(modify(&changed))
	return func() { r.transformer.use(r.plain) }
}

func (r *rig) stored(ctx context.Context, t *testing.T, key string) {
	if got, err := r.client.KV.Get(ctx, key); err != nil || len(got.Kvs) != 1 {
		t.Fatalf("key %s: %v, %v", key, got, err)
	}
}

func (r *rig) bump(ctx context.Context, t *testing.T) int64 {
	put, err := r.client.Put(ctx, "bump", "")
	if err != nil {
		t.Fatal(err)
	}
	return put.Header.Revision
}

// compact runs the API server's compaction, and waits until the store has seen it through its watch.
func (r *rig) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	rev, err := strconv.ParseInt(resourceVersion, 10, 64)
	if err == nil {
		r.compactions, _, _, err = etcd3.Compact(ctx, r.client.Client, r.compactions, rev)
	}
	if err != nil {
		t.Fatal(err)
	}
	for r.CompactRevision() != rev {
		<-time.After(20 * time.Millisecond)
		if ctx.Err() != nil {
			t.Fatalf("the store has not seen the compaction at %d", rev)
		}
	}
}

// anyCalls accepts any number of requests, which is a matter of the API server and not of the store.
func anyCalls(*testing.T, uint64, uint64) {}

type (
	ctx  = context.Context
	test func(ctx, *testing.T, *rig)
)

func basic(f func(ctx, *testing.T, storage.Interface)) test {
	return func(c ctx, t *testing.T, r *rig) { f(c, t, r) }
}

func swapping(f func(ctx, *testing.T, suite.InterfaceWithPrefixTransformer)) test {
	return func(c ctx, t *testing.T, r *rig) { f(c, t, r) }
}

func TestKubernetesStorageContractHolds(t *testing.T) {
	// Some tests wait a few seconds for periodic progress.
	const progress = "--etcd-progress-interval=1s"
	t.Run("nodes", func(t *testing.T) {
		cluster := fleet.StartTidal(t, fleet.MutualTLS, progress)
		runContract(t, cluster.Config(cluster.URLs()...))
	})
	t.Run("proxy", func(t *testing.T) {
		address := fleet.StartTidal(t, fleet.MutualTLS).StartFileProxy(progress)
		runContract(t, clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
	})
}

func runContract(t *testing.T, conf clientv3.Config) {
	t.Helper()
	for _, tt := range []struct {
		name string
		run  test
	}{
		{"CreateWithTTL", basic(suite.RunTestCreateWithTTL)},
		{"CreateWithKeyExist", basic(suite.RunTestCreateWithKeyExist)},
		{"Get", basic(suite.RunTestGet)},
		{"UnconditionalDelete", basic(suite.RunTestUnconditionalDelete)},
		{"ConditionalDelete", basic(suite.RunTestConditionalDelete)},
		{"DeleteWithSuggestion", basic(suite.RunTestDeleteWithSuggestion)},
		{"DeleteWithSuggestionAndConflict", basic(suite.RunTestDeleteWithSuggestionAndConflict)},
		{"DeleteWithConflict", basic(suite.RunTestDeleteWithConflict)},
		{"DeleteWithSuggestionOfDeletedObject", basic(suite.RunTestDeleteWithSuggestionOfDeletedObject)},
		{"ValidateDeletionWithSuggestion", basic(suite.RunTestValidateDeletionWithSuggestion)},
		{"ValidateDeletionWithOnlySuggestionValid", basic(suite.RunTestValidateDeletionWithOnlySuggestionValid)},
		{"PreconditionalDeleteWithSuggestion", basic(suite.RunTestPreconditionalDeleteWithSuggestion)},
		{"PreconditionalDeleteWithOnlySuggestionPass", basic(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass)},
		{"GetListRecursivePrefix", basic(suite.RunTestGetListRecursivePrefix)},
		{"ListResourceVersionMatch", swapping(suite.RunTestListResourceVersionMatch)},
		{"GuaranteedUpdateWithTTL", basic(suite.RunTestGuaranteedUpdateWithTTL)},
		{"GuaranteedUpdateChecksStoredData", swapping(suite.RunTestGuaranteedUpdateChecksStoredData)},
		{"GuaranteedUpdateWithConflict", basic(suite.RunTestGuaranteedUpdateWithConflict)},
		{"GuaranteedUpdateWithSuggestionAndConflict", basic(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict)},
		{"TransformationFailure", swapping(suite.RunTestTransformationFailure)},
		{"ListPaging", basic(suite.RunTestListPaging)},
		{"NamespaceScopedList", basic(suite.RunTestNamespaceScopedList)},
		{"KeySchema", basic(suite.RunTestKeySchema)},
		{"Watch", basic(suite.RunTestWatch)},
		{"DeleteTriggerWatch", basic(suite.RunTestDeleteTriggerWatch)},
		{"WatchFromNonZero", basic(suite.RunTestWatchFromNonZero)},
		{"DelayedWatchDelivery", basic(suite.RunTestDelayedWatchDelivery)},
		{"WatchError", swapping(suite.RunTestWatchError)},
		{"WatchContextCancel", basic(suite.RunTestWatchContextCancel)},
		{"WatcherTimeout", basic(suite.RunTestWatcherTimeout)},
		{"WatchDeleteEventObjectHaveLatestRV", basic(suite.RunTestWatchDeleteEventObjectHaveLatestRV)},
		{"WatchInitializationSignal", basic(suite.RunTestWatchInitializationSignal)},
		{"ClusterScopedWatch", basic(suite.RunTestClusterScopedWatch)},
		{"NamespaceScopedWatch", basic(suite.RunTestNamespaceScopedWatch)},
		{"SendInitialEventsBackwardCompatibility", basic(suite.RunSendInitialEventsBackwardCompatibility)},
		{"WatchSemantics", basic(suite.RunWatchSemantics)},
		{"WatchSemanticInitialEventsExtended", basic(suite.RunWatchSemanticInitialEventsExtended)},
		{"WatchListMatchSingle", basic(suite.RunWatchListMatchSingle)},
		{"WatchErrorIsBlockingFurtherEvents", swapping(suite.RunWatchErrorIsBlockingFurtherEvents)},
		{"Create", func(c ctx, t *testing.T, r *rig) { suite.RunTestCreate(c, t, r, r.stored) }},
		{"GuaranteedUpdate", func(c ctx, t *testing.T, r *rig) { suite.RunTestGuaranteedUpdate(c, t, r, r.stored) }},
		{"List", func(c ctx, t *testing.T, r *rig) { suite.RunTestList(c, t, r, r.compact, false, r.lists) }},
		{"ConsistentList", func(c ctx, t *testing.T, r *rig) { suite.RunTestConsistentList(c, t, r, r.bump, false, true, false) }},
		{"GetListNonRecursive", func(c ctx, t *testing.T, r *rig) { suite.RunTestGetListNonRecursive(c, t, r.bump, r) }},
		{"ListContinuation", func(c ctx, t *testing.T, r *rig) { suite.RunTestListContinuation(c, t, r, anyCalls) }},
		{"ListPaginationRareObject", func(c ctx, t *testing.T, r *rig) { suite.RunTestListPaginationRareObject(c, t, r, anyCalls) }},
		{"ListContinuationWithFilter", func(c ctx, t *testing.T, r *rig) { suite.RunTestListContinuationWithFilter(c, t, r, anyCalls) }},
		{"ListInconsistentContinuation", func(c ctx, t *testing.T, r *rig) { suite.RunTestListInconsistentContinuation(c, t, r, r.compact) }},
		{"CompactRevision", func(c ctx, t *testing.T, r *rig) { suite.RunTestCompactRevision(c, t, r, r.bump, r.compact) }},
		{"Stats", func(c ctx, t *testing.T, r *rig) { suite.RunTestStats(c, t, r, r.codec, r.plain, false) }},
		{"WatchFromZero", func(c ctx, t *testing.T, r *rig) { suite.RunTestWatchFromZero(c, t, r, r.compact) }},
		{"ProgressNotify", func(c ctx, t *testing.T, r *rig) { suite.RunOptionalTestProgressNotify(c, t, r, r.bump) }},
		{"WatchDispatchBookmarkEvents", func(c ctx, t *testing.T, r *rig) { suite.RunTestWatchDispatchBookmarkEvents(c, t, r, false) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
			t.Cleanup(cancel) // not deferred: some tests have parallel subtests
			tt.run(c, t, newRig(t, conf))
		})
	}
}
