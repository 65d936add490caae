package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/front/etcd"
	"tidal/node/internal/front/server"
	"tidal/node/unstable/sleep"
)

const (
	// refreshEvery is the age at which the client's grants and the id of a table are read again.
	refreshEvery = 2 * time.Second
	// lookupLimit is the wait for such facts. After it the proxy goes on with those that it has.
	lookupLimit = time.Second
	// lostAfter is the time without an answer from a ready node after which the proxy is not ready.
	lostAfter = 5 * time.Second
)

// cluster holds what the front ends must know of the cluster. The node checks each request again, so old facts give the
// client no right.
type cluster struct {
	c       *client.Client
	log     *slog.Logger
	reached chan struct{} // closed at the first answer

	mu        sync.Mutex
	clusterID api.ClusterID
	caller    string
	access    *api.Access // nil if the client is not confined
	heard     time.Time   // last answer of a node
	served    time.Time   // last answer of a ready node
	failure   error       // of the last refresh
	tables    map[string]knownTable
}

type knownTable struct {
	api.Table

	asked time.Time
}

func newCluster(c *client.Client, log *slog.Logger) *cluster {
	return &cluster{c: c, log: log, reached: make(chan struct{}), tables: map[string]knownTable{}, failure: errors.New("none has answered yet")}
}

// follow reads the client's grants until ctx ends. It calls ready after the first answer, and changed after each.
func (k *cluster) follow(ctx context.Context, ready, changed func()) {
	first := sync.OnceFunc(func() {
		close(k.reached)
		ready()
	})
	for told := "start"; ctx.Err() == nil; sleep.For(ctx, refreshEvery) {
		err := k.refresh(ctx)
		if k.hasHeard() {
			first()
			changed()
		}
		switch lost := k.health(server.CheckReady).Status != "ok"; {
		case err == nil && told != "":
			told = ""
			k.log.InfoContext(ctx, "connected to the cluster", "client", k.caller, "nodes", k.c.Endpoints())
		case err != nil && lost && told != err.Error() && ctx.Err() == nil:
			told = err.Error()
			k.log.WarnContext(ctx, "no node serves the proxy; retrying", "error", err)
		}
	}
}

// refresh asks one node after another for the client's grants, which needs no quorum, until a ready node has answered.
func (k *cluster) refresh(ctx context.Context) (err error) {
	for _, endpoint := range k.c.Endpoints() {
		failed := k.refreshFrom(ctx, endpoint)
		if failed == nil {
			return nil
		}
		err = errors.Join(err, failed)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.failure = err
	return err
}

func (k *cluster) refreshFrom(ctx context.Context, endpoint string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*lookupLimit)
	defer cancel()
	status, err := k.c.Brief(ctx, endpoint)
	if err != nil {
		return err
	}
	if status.ClusterID.IsZero() {
		return errors.New(endpoint + " has not joined a cluster")
	}
	list, err := k.c.AccessAt(ctx, endpoint)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clusterID, k.caller, k.access, k.heard = status.ClusterID, list.Caller, nil, time.Now()
	if own := slices.IndexFunc(list.Clients, func(a api.Access) bool { return a.Client == list.Caller }); own >= 0 {
		k.access = &list.Clients[own]
	}
	if !status.Ready {
		return notReady(&status)
	}
	k.served = k.heard
	return nil
}

// notReady names only the codes of the reasons: their details change, and each new error is logged.
func notReady(status *api.LocalStatus) error {
	codes := make([]string, len(status.Reasons))
	for i, reason := range status.Reasons {
		codes[i] = reason.Code
	}
	return fmt.Errorf("node %s is not ready: %s", status.Node, strings.Join(slices.Compact(codes), ", "))
}

func (k *cluster) hasHeard() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return !k.heard.IsZero()
}

// principal returns the client of every connection. The node knows its true role.
func (k *cluster) principal(*tls.ConnectionState) (api.Principal, error) {
	select {
	case <-k.reached:
	case <-time.After(2 * lookupLimit):
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.heard.IsZero() {
		return api.Principal{}, &api.Error{Code: api.CodeNotReady, Message: unreachable(k.failure).Error(), RetryAfter: time.Second}
	}
	return api.Principal{Name: k.caller, Role: api.RoleWriter}, nil
}

// accessOf implements kv.Options.Access, also for the polls that the proxy makes in its own name.
func (k *cluster) accessOf(api.Principal) *api.Access {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.access
}

func (k *cluster) id() api.ClusterID {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.clusterID
}

func (k *cluster) health(check server.Check) api.Health {
	k.mu.Lock()
	defer k.mu.Unlock()
	h := api.Health{Status: "ok", Node: name, Phase: "serving"}
	if check != server.CheckLive && time.Since(k.served) > lostAfter {
		h.Status, h.Reasons = "unavailable", []api.Reason{{Code: "isolated", Detail: "no node serves the proxy: " + k.failure.Error()}}
	}
	return h
}

// Table implements server.TableReader.
func (k *cluster) Table(ctx context.Context, table string) (api.Table, error) {
	t, err := k.c.Table(ctx, table)
	if api.CodeOf(err) == api.CodeTableNotFound {
		k.forget(table)
	}
	if err != nil {
		return t, ended(ctx, err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tables[table] = knownTable{t, time.Now()}
	return t, nil
}

// Tables implements server.TableReader.
func (k *cluster) Tables(ctx context.Context) ([]api.Table, error) {
	all, err := k.c.Tables(ctx)
	if err != nil {
		return nil, ended(ctx, err)
	}
	return all, nil
}

// lookUp returns a table, and reads it again if it is older than age.
func (k *cluster) lookUp(ctx context.Context, table string, age time.Duration) (api.Table, error) {
	k.mu.Lock()
	known, found := k.tables[table]
	fresh := found && time.Since(known.asked) < age
	if found && !fresh { // other requests need not ask too
		k.tables[table] = knownTable{known.Table, time.Now()}
	}
	k.mu.Unlock()
	if !found {
		return k.Table(ctx, table)
	}
	if fresh {
		return known.Table, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	t, err := k.Table(ctx, table)
	if err != nil && api.AsError(err).Outcome() != api.OutcomeDone {
		return known.Table, nil
	}
	return t, err
}

func (k *cluster) forget(table string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.tables, table)
}

// tableID implements kv.Options.TableID.
func (k *cluster) tableID(ctx context.Context, table string) (api.TableID, error) {
	t, err := k.lookUp(ctx, table, refreshEvery)
	return t.ID, err
}

// etcdTable implements etcd.Options.Table. The proxy is the only member, and so the leader while the table has an owner.
func (k *cluster) etcdTable(ctx context.Context, table string) (etcd.Table, bool) {
	t, err := k.lookUp(ctx, table, 0) // a client may take an old term for a stale member
	out := etcd.Table{ID: t.ID, Term: t.Term}
	if t.Owner != "" {
		out.Owner = name
	}
	return out, api.CodeOf(err) != api.CodeTableNotFound
}
