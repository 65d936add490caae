package proxy

import (
	"cmp"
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
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	// refreshEvery is the age at which the client's grants and the id of a table are read again.
	refreshEvery = 2 * time.Second
	// lookupLimit is the wait for such facts. After it the proxy goes on with those that it has.
	lookupLimit = time.Second
	// lostAfter is the time without an answer from a ready node after which the proxy is not ready.
	lostAfter = 5 * time.Second

	unserved = "no node serves the proxy: "
)

// cluster holds what the front ends must know of the cluster. The node checks each request again, so old facts give the
// client no right.
type cluster struct {
	c       *client.Client // set before the first request
	log     *slog.Logger
	reached chan struct{} // closed at the first answer

	mu        sync.Mutex
	clusterID api.ClusterID
	caller    string
	access    *api.Access // nil if the client is not confined
	heard     time.Time   // last answer of a node
	served    time.Time   // last answer of a ready node
	failure   error       // of the last refresh
	refusal   *api.Error  // nil unless every node has refused the last refresh
	tables    map[string]knownTable

	// mayAwaitRestore is set if the client has no grants, and the nodes have not shown that the cluster has a table.
	mayAwaitRestore bool
}

type knownTable struct {
	api.Table

	asked time.Time
}

func newCluster(log *slog.Logger) *cluster {
	return &cluster{log: log, reached: make(chan struct{}), tables: map[string]knownTable{}, failure: errors.New("none has answered yet")}
}

// follow reads the client's grants until ctx ends. It calls ready after the first answer, and changed after each.
func (k *cluster) follow(ctx context.Context, ready, changed func()) {
	first := sync.OnceFunc(func() {
		close(k.reached)
		ready()
	})
	for told := "start"; ctx.Err() == nil; sleep.For(ctx, refreshEvery) {
		k.noteFailure(k.refresh(ctx))
		if k.hasHeard() {
			first()
			changed()
		}
		h := k.health(server.CheckReady)
		if state := fmt.Sprint(h.Reasons); state != told && ctx.Err() == nil {
			told = state
			k.logHealth(ctx, &h)
		}
	}
}

func (k *cluster) logHealth(ctx context.Context, h *api.Health) {
	if h.Status != "ok" {
		k.log.WarnContext(ctx, "no node serves the proxy; retrying", "error", strings.TrimPrefix(h.Reasons[0].Detail, unserved))
		return
	}
	k.log.InfoContext(ctx, "connected to the cluster", "client", k.caller, "nodes", k.c.Endpoints())
	if len(h.Reasons) > 0 {
		k.log.InfoContext(ctx, "the proxy serves only the HTTP API", "reason", h.Reasons[0].Detail)
	}
}

// refresh asks one node after another for the client's grants, which needs no quorum, until a ready node has answered.
// It returns a refusal if every node has refused the proxy.
func (k *cluster) refresh(ctx context.Context) (refusal *api.Error, _ error) {
	if err := k.c.Choose(ctx); err != nil {
		return refusalOfRefresh(err), err
	}
	var failures []error
	for _, endpoint := range k.c.Endpoints() {
		err := k.refreshFrom(ctx, endpoint)
		if err == nil {
			return nil, nil
		}
		failures = append(failures, err)
	}
	slices.SortFunc(failures, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) }) // each new text is logged
	if len(failures) > 0 && !slices.ContainsFunc(failures, func(err error) bool { return refusalOfRefresh(err) == nil }) {
		return refusalOfRefresh(failures[0]), failures[0]
	}
	return nil, errors.Join(failures...)
}

func (k *cluster) noteFailure(refusal *api.Error, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.refusal = refusal
	k.failure = cmp.Or(err, k.failure)
}

// moveTo forgets the facts of the former cluster. Its grants serve until the next refresh.
func (k *cluster) moveTo(id api.ClusterID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clusterID = id
	clear(k.tables)
}

func (k *cluster) refreshFrom(ctx context.Context, endpoint string) error {
	ctx, cancel := progress.WithTimeout(ctx, 2*lookupLimit)
	defer cancel()
	status, err := k.c.Brief(ctx, endpoint)
	if err != nil {
		return err
	}
	if status.ClusterID.IsZero() {
		return errors.New(endpoint + " has not joined a cluster")
	}
	if err = api.CheckNodeRelease(status.Node, status.Version); err != nil {
		return err
	}
	list, err := k.c.AccessAt(ctx, endpoint) // a node of another cluster refuses it
	if err != nil {
		return err
	}

	var access *api.Access
	if own := slices.IndexFunc(list.Clients, func(a api.Access) bool { return a.Client == list.Caller }); own >= 0 {
		access = &list.Clients[own]
	}
	mayAwaitRestore := access != nil && len(access.Grants) == 0 && !k.isRefusedATable(ctx)

	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.clusterID.IsZero() && k.clusterID != status.ClusterID {
		return &client.ChangedClusterError{Endpoint: endpoint, Got: status.ClusterID, Want: k.clusterID}
	}
	k.clusterID = status.ClusterID
	k.caller = list.Caller
	k.access = access
	k.mayAwaitRestore = mayAwaitRestore
	k.heard = time.Now()
	if !status.Ready {
		return notReady(&status)
	}
	k.served = k.heard
	return nil
}

// isRefusedATable reports whether the nodes answer this client with "forbidden". A client without grants may not list the
// tables, but it gets table-not-found instead while the cluster has none.
func (k *cluster) isRefusedATable(ctx context.Context) bool {
	_, err := k.c.Table(ctx, api.DefaultEtcdTable)
	return api.CodeOf(err) == api.CodeForbidden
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
	if err := k.refusedFromStart(); err != nil {
		return api.Principal{}, err
	}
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

// refusedFromStart returns the lasting refusal of a proxy that no node has ever accepted, or nil.
func (k *cluster) refusedFromStart() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.refusal == nil || !k.heard.IsZero() {
		return nil
	}
	return k.refusal
}

// accessOf implements kv.Options.Access, also for the polls that the proxy makes in its own name.
func (k *cluster) accessOf(api.Principal) *api.Access {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.access
}

// hasNoTables implements kv.Options.HasNoTables.
func (k *cluster) hasNoTables() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mayAwaitRestore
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
	grant := ": an admin gives it with `tidal access grant " + k.caller + "=writer --table NAME"
	switch {
	case check == server.CheckLive:
	case k.refusal != nil:
		h.Status = "unavailable"
		h.Reasons = []api.Reason{{Code: "refused", Detail: unserved + k.refusal.Error()}}
	case time.Since(k.served) > lostAfter:
		h.Status = "unavailable"
		h.Reasons = []api.Reason{{Code: "isolated", Detail: unserved + k.failure.Error()}}
	case k.access != nil && len(k.access.Grants) == 0:
		h.Status = "unavailable"
		h.Reasons = []api.Reason{{Code: "refused", Detail: k.caller + " has no grant" + grant + "`"}}
	case k.access != nil && k.access.Etcd == "": // an application of the HTTP API needs none
		h.Reasons = []api.Reason{{Code: "no-etcd-table", Detail: k.caller + " has no table for etcd calls" + grant + " --etcd`"}}
	}
	return h
}

// Table implements server.TableReader.
func (k *cluster) Table(ctx context.Context, table string) (api.Table, error) {
	ctx, cancel := progress.WithTimeout(ctx, api.Patience)
	defer cancel()
	asked := k.id()
	t, err := k.c.Table(ctx, table)
	if api.CodeOf(err) == api.CodeTableNotFound {
		k.forget(table)
	}
	if err != nil {
		return t, ended(ctx, err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.clusterID == asked {
		k.tables[table] = knownTable{t, time.Now()}
	}
	return t, nil
}

// Tables implements server.TableReader.
func (k *cluster) Tables(ctx context.Context) ([]api.Table, error) {
	ctx, cancel := progress.WithTimeout(ctx, api.Patience)
	defer cancel()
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
