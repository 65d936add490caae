package robust_test

import (
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"tidal/cmd/tidal/e2e/etcd/fleet"
)

const (
	requestsPerSecond = 100
	validationTimeout = 5 * time.Minute
)

func TestHistoriesAreValidThroughRollsAndKills(t *testing.T) {
	traffic.RequestTimeout = 2 * time.Second // with etcd's 200 ms, a busy machine leaves many outcomes open
	for name, mix := range map[string]traffic.Traffic{"etcd": traffic.EtcdPutDeleteLease, "kubernetes": traffic.Kubernetes} {
		t.Run(name, func(t *testing.T) {
			cluster := fleet.StartTidal(t, fleet.Plaintext) // etcd's recording client has no TLS
			clients, observers := record(t, cluster.URLs(), mix, func() { disturb(t, cluster) })
			check(t, mix, clients, observers)
		})
	}
}

// disturb rolls the cluster in both ways, and kills the table's owner twice and another node once.
func disturb(t *testing.T, cluster *fleet.Tidal) {
	t.Helper()
	// Part change judges refusals. Here a request that runs out of time must not pause the roll.
	cluster.RollInPlace("--max-refusals", "1000000")
	cluster.RollBySIGTERM()
	for _, killsOwner := range []bool{true, false, true} {
		owner := cluster.Owner()
		i := slices.IndexFunc(cluster.Members(), func(name string) bool { return (name == owner) == killsOwner })
		if i < 0 {
			t.Fatal("the table has no owner")
		}
		cluster.Restart(cluster.Members()[i], syscall.SIGKILL)
		<-time.After(fleet.Soak)
	}
}

// record sends traffic for the duration of faults. It returns the reports of the clients, and those of one watch on
// all keys for each endpoint.
func record(t *testing.T, endpoints []string, mix traffic.Traffic, faults func()) (sent, observed []report.ClientReport) {
	t.Helper()
	ctx, quiet, began, ids := t.Context(), zap.NewNop(), time.Now(), identity.NewIDProvider()
	clients, observers := client.NewSet(ids, began), client.NewSet(ids, began)
	defer clients.Close()
	defer observers.Close()
	fleet.Must(t, traffic.CheckEmptyDatabaseAtStart(ctx, quiet, endpoints, clients))

	last, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: quiet, Endpoints: endpoints, MaxRevisionChan: last, ClientSet: observers,
		})
	}()
	var sending sync.WaitGroup
	finish := make(chan struct{})
	stop := sync.OnceFunc(func() {
		close(finish)
		sending.Wait()
	})
	defer stop()
	limit, keys, objects := rate.NewLimiter(requestsPerSecond, requestsPerSecond), traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	writers := &traffic.KeyValue{MemberClientCount: 3, ClusterClientCount: 2}
	fleet.Must(t, traffic.SimulateKeyValueTraffic(ctx, &sending, writers, endpoints, clients, mix, traffic.RunTrafficLoopParam{
		QPSLimiter: limit, IDs: ids, LeaseIDStorage: identity.NewLeaseIDStorage(), NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(3),
		KeyStore: keys, Storage: objects, Finish: finish,
	}))
	fleet.Must(t, traffic.SimulateWatchTraffic(ctx, &sending, &traffic.WatchDefault, endpoints, clients, mix, traffic.RunWatchLoopParam{
		Config: traffic.WatchDefault, QPSLimiter: limit, KeyStore: keys, Storage: objects, Finish: finish, Logger: quiet,
	}))
	faults()
	stop()
	sent = clients.Reports()
	last <- report.OperationsMaxRevision(sent)
	fleet.Must(t, <-watched)
	stats := traffic.CalculateStats(sent, 0, time.Since(began))
	t.Logf("%d requests in %v, of which %d failed", stats.Successes+stats.Failures, time.Since(began).Round(time.Second), stats.Failures)
	if stats.Successes < 3*stats.Failures {
		t.Error("too few requests succeeded for the history to mean anything")
	}
	return sent, observers.Reports()
}

func check(t *testing.T, mix traffic.Traffic, sent, observed []report.ClientReport) {
	t.Helper()
	writes, all := writesOf(observed), slices.Concat(sent, observed)
	conf := validate.Config{ExpectRevisionUnique: mix.ExpectUniqueRevision()}
	// The writes tell the validator which failed requests were applied. That only narrows its search for an order.
	ordered := validate.ValidateAndReturnVisualize(zap.NewNop(), conf, all, writes, validationTimeout)
	t.Logf("%d revisions", len(writes))
	for what, result := range map[string]validate.Result{
		"linearizability": ordered.Linearization.Result, "watches": ordered.Watch, "reads of past revisions": ordered.Serializable,
	} {
		t.Logf("%s: %s %s", what, result.Status, result.Message)
		if result.Status != validate.Success {
			t.Fail()
		}
	}
}

// writesOf returns one transaction for each revision that the best informed observer saw.
func writesOf(observers []report.ClientReport) (best []model.EtcdRequest) {
	for _, o := range observers {
		var writes []model.EtcdRequest
		var revision int64
		for _, w := range o.Watch {
			for _, resp := range w.Responses {
				for _, e := range resp.Events {
					if e.Revision != revision {
						revision, writes = e.Revision, append(writes, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{}})
					}
					op := model.EtcdOperation{Type: e.Type, Delete: model.DeleteOptions{Key: e.Key}}
					if e.Type == model.PutOperation {
						op = model.EtcdOperation{Type: e.Type, Put: model.PutOptions{Key: e.Key, Value: e.Value}}
					}
					txn := writes[len(writes)-1].Txn
					txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, op)
				}
			}
		}
		if len(writes) > len(best) {
			best = writes
		}
	}
	return best
}
