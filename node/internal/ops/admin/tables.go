package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/kit/sleep"
)

// CreateTable creates a table, or finds an existing one with the same settings. It returns once the
// table has an owner and every live node can route to it.
func (ad *Admin) CreateTable(ctx context.Context, name string, s api.TableSettings) (t api.Table, created bool, err error) {
	if err = api.CheckTable(name); err != nil {
		return api.Table{}, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err = ad.awaitLoop(ctx); err != nil {
		return api.Table{}, false, err
	}

	submit := ad.submitCreation
	if s.TakesDefaultHistory() {
		submit = ad.submitCreationWithDefaultHistory
	}
	a, err := submit(ctx, name, s)
	if err != nil {
		return api.Table{}, false, err
	}

	if err = ad.awaitRoutes(ctx, name, a.Table, true); err != nil {
		return api.Table{}, false, err
	}
	t, err = ad.Table(ctx, name)
	if err == nil && s.NoHistory && t.History != "" {
		return api.Table{}, false, &api.Error{Code: api.CodeTableExists, Message: "table " + name + " exists with history, which cannot be turned off"}
	}
	return t, a.Changed, err
}

// submitCreationWithDefaultHistory creates a table with history, if the feature level has that. An existing table may have
// any history.
func (ad *Admin) submitCreationWithDefaultHistory(ctx context.Context, name string, s api.TableSettings) (wire.MetaAnswer, error) {
	s.History = api.HistoryDefault
	answer, err := ad.submitCreation(ctx, name, s)

	exists := api.CodeOf(err) == api.CodeTableExists
	levelIsTooLow := api.CodeOf(err) == api.CodeConflict && ad.cluster.View().Allows(wire.MetaCreateHistoryTable) != nil
	if !exists && !levelIsTooLow {
		return answer, err
	}

	s.History = ""
	return ad.submitCreation(ctx, name, s)
}

// submitCreation creates a table with exactly these settings in the metadata.
func (ad *Admin) submitCreation(ctx context.Context, name string, s api.TableSettings) (_ wire.MetaAnswer, err error) {
	cmd := &wire.MetaCommand{Kind: wire.MetaCreateTable, Name: name, Wanted: s.Replicas}
	if s.History != "" {
		cmd.Kind = wire.MetaCreateHistoryTable
		if cmd.History, err = wire.ParseHistory(s.History); err != nil {
			return wire.MetaAnswer{}, err
		}
	}
	if s.Restore != "" {
		cmd.Kind = wire.MetaCreateClosedTable
		cmd.Restore = api.RestoreMark{ID: s.Restore, Closed: true}
		if err = checkRestoreMark(cmd.Restore); err != nil {
			return wire.MetaAnswer{}, err
		}
	}
	return ad.cluster.Metadata.Submit(ctx, cmd)
}

// SetHistory turns a table's history on, or changes its retention. It returns once the nodes that this
// one reaches have the setting.
func (ad *Admin) SetHistory(ctx context.Context, name string, h api.History) (api.Table, error) {
	history, err := wire.ParseHistory(h)
	if err != nil {
		return api.Table{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err = ad.awaitLoop(ctx); err != nil {
		return api.Table{}, err
	}
	t, err := ad.cluster.Metadata.Named(ctx, name)
	if err != nil {
		return api.Table{}, err
	}
	if err = ad.cluster.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaSetHistory, Name: name, Table: t.ID, History: history}); err != nil {
		return api.Table{}, err
	}
	if slices.Contains(ad.spread(ctx), ad.node) {
		return api.Table{}, apierr.NotReady("the change of table %s is made, and node %s has not applied it in time", name, ad.node)
	}
	return ad.Table(ctx, name)
}

// SetReadOnly makes a table refuse writes, or take them again. It returns once its live replicas have the setting.
func (ad *Admin) SetReadOnly(ctx context.Context, name string, on bool) (api.Table, error) {
	return ad.changeMarks(ctx, name, &wire.MetaCommand{Kind: wire.MetaSetReadOnly, ReadOnly: on})
}

// SetLimits changes some limits of a table. It returns once the nodes that this one reaches have them.
func (ad *Admin) SetLimits(ctx context.Context, name string, change api.LimitsChange) (api.Table, error) {
	return ad.changeMarks(ctx, name, &wire.MetaCommand{Kind: wire.MetaSetLimits, Limits: change})
}

// SetZones replaces the preferred zones of a table. It returns once its live replicas have them, and before its owner changes.
func (ad *Admin) SetZones(ctx context.Context, name string, zones api.Zones) (api.Table, error) {
	return ad.changeMarks(ctx, name, &wire.MetaCommand{Kind: wire.MetaSetZones, Zones: zones})
}

// SetRestoreMark closes a table for a restore, or opens it. It returns once its live replicas have the mark.
func (ad *Admin) SetRestoreMark(ctx context.Context, name string, mark api.RestoreMark) (api.Table, error) {
	if err := checkRestoreMark(mark); err != nil {
		return api.Table{}, err
	}
	return ad.changeMarks(ctx, name, &wire.MetaCommand{Kind: wire.MetaSetRestoreMark, Restore: mark})
}

func checkRestoreMark(mark api.RestoreMark) error {
	if mark == (api.RestoreMark{}) {
		return nil
	}
	if mark.ID == "" || len(mark.ID) > wire.MaxRestoreID {
		return apierr.BadRequest("the id of the restore has %d bytes: want 1 to %d", len(mark.ID), wire.MaxRestoreID)
	}
	return nil
}

func (ad *Admin) changeMarks(ctx context.Context, name string, c *wire.MetaCommand) (api.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err := ad.awaitLoop(ctx); err != nil {
		return api.Table{}, err
	}
	t, err := ad.cluster.Metadata.Named(ctx, name)
	if err != nil {
		return api.Table{}, err
	}
	c.Name = name
	c.Table = t.ID
	if err = ad.cluster.Metadata.Propose(ctx, c); err != nil {
		return api.Table{}, err
	}
	for _, node := range ad.spread(ctx) {
		if _, holds := t.Replica(node); node == ad.node || (holds && ad.cluster.View().Live(node)) {
			return api.Table{}, apierr.NotReady("the change of table %s is made, and node %s has not applied it in time", name, node)
		}
	}
	return ad.Table(ctx, name)
}

// Reached returns the revisions at which tables of some names begin, in the local view.
func (ad *Admin) Reached() []api.Reached { return ad.cluster.View().AllReached() }

// Reach makes the tables of some names, and every later one, continue at their revisions or above. It returns once the
// nodes that this one reaches know that.
func (ad *Admin) Reach(ctx context.Context, all []api.Reached) error {
	if err := ad.cluster.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaReach, Reached: all}); err != nil {
		return err
	}
	ad.spread(ctx)
	return nil
}

// Reserve raises the ceiling of a table's revisions.
func (ad *Admin) Reserve(ctx context.Context, r api.Reached) error {
	return ad.cluster.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaReserve, Reached: []api.Reached{r}})
}

// DropTable removes a table for ever. It returns once no live node routes to it.
func (ad *Admin) DropTable(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if err := ad.awaitLoop(ctx); err != nil {
		return err
	}
	t, err := ad.cluster.Metadata.Named(ctx, name)
	if err != nil {
		return err
	}
	cmd := &wire.MetaCommand{Kind: wire.MetaDropTable, Name: name, Table: t.ID}
	if _, err = ad.cluster.Metadata.Submit(ctx, cmd); err != nil {
		return err
	}
	return ad.awaitRoutes(ctx, name, t.ID, false)
}

// awaitLoop waits while this node's raft loop is stalled, since the node cannot see metadata changes then.
// It fails at once on a fenced node.
func (ad *Admin) awaitLoop(ctx context.Context) error {
	if err := ad.cluster.Gate.Fence(); err != nil {
		return err
	}
	for ad.cluster.Peers.Stalled(ad.node) {
		if !sleep.For(ctx, 100*time.Millisecond) {
			return &api.Error{
				Code: api.CodeNotReady, Message: fmt.Sprintf("the raft loop of node %s is stalled: tidal status shows the cause", ad.node),
				Hint: "nothing was done: ask another node",
			}
		}
	}
	return nil
}

// awaitRoutes waits until every live node has added or removed a table's route. It skips stalled
// nodes, which relay requests for unknown tables to their peers, and nodes behind a broken link, which
// refresh their metadata when they are asked for one.
func (ad *Admin) awaitRoutes(ctx context.Context, name string, id api.TableID, present bool) error {
	payload := wire.AppendBool(wire.AppendUvarint(wire.AppendString(nil, name), uint64(id)), present)
	if err := ad.answerAwait(ctx, payload); err != nil {
		return err
	}
	for _, m := range ad.cluster.View().Members {
		for m.Node != ad.node {
			if _, live := ad.cluster.View().Lease(m.Node); !live {
				break // it reads the tables before it serves
			}
			if ad.cluster.Peers.Stalled(m.Node) || ad.cluster.Peers.Detour(m.Node) != "" {
				break
			}
			_, err := ad.cluster.Peers.Ask(ctx, m.Node, wire.MethodAwait, payload)
			if err == nil {
				break
			}
			if !sleep.For(ctx, 100*time.Millisecond) {
				return &api.Error{
					Code:    api.CodeNotReady,
					Message: fmt.Sprintf("the change of table %s is made, and node %s has not applied it in time", name, m.Node),
				}
			}
		}
	}
	return nil
}

// answerAwait returns once this node routes to a table, or no longer does.
func (ad *Admin) answerAwait(ctx context.Context, payload []byte) error {
	r := wire.NewReader(payload)
	name := r.String("table name", api.MaxTable)
	id := api.TableID(r.Uvarint("table id"))
	present := r.Bool("present")
	if err := r.Done(); err != nil {
		return err
	}
	for {
		change := ad.cluster.Changed()
		route, ok := ad.cluster.Peers.Find(name)
		is := ok && route.Table == id
		if (is && present && (route.Owner != "" || ad.ownerMayBeHidden(id))) || (!is && !present) {
			return nil
		}
		if !sleep.OrWake(ctx, 250*time.Millisecond, change) {
			return apierr.NotReady("node %s does not see the change of table %s yet", ad.node, name)
		}
	}
}

// ownerMayBeHidden reports whether a broken link separates this node from a holder of a table. Requests
// are relayed then, and this node may never hear the owner.
func (ad *Admin) ownerMayBeHidden(id api.TableID) bool {
	t, exists := ad.cluster.View().Table(id)
	return exists && slices.ContainsFunc(t.Replicas, func(r wire.Replica) bool { return ad.cluster.Peers.Detour(r.Node) != "" })
}

// Table describes a table.
func (ad *Admin) Table(ctx context.Context, name string) (api.Table, error) {
	info, err := ad.cluster.Metadata.Named(ctx, name)
	if err != nil {
		return api.Table{}, err
	}
	t := ad.cluster.Describe(info)
	lags, err := ad.lags(ctx, info.ID, t.Owner)
	if err != nil {
		return t, nil //nolint:nilerr // only the owner knows the lags; the rest is valid
	}
	for i := range t.Replicas {
		if lag, known := lags[info.Replicas[i].ID]; known {
			t.Replicas[i].Lag = &lag
		}
	}
	return t, nil
}

// Tables describes all tables, in the order of their ids, without lags.
func (ad *Admin) Tables(context.Context) ([]api.Table, error) {
	return ad.cluster.Status().Tables, nil
}

// lags asks a table's owner for the lag of each replica. Replicas with unknown progress are omitted.
func (ad *Admin) lags(ctx context.Context, id api.TableID, owner string) (map[uint64]int64, error) {
	payload := wire.AppendUvarint(nil, uint64(id))
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var b []byte
	var err error
	switch owner {
	case "":
		return nil, errors.New("the table has no owner")
	case ad.node:
		b, err = ad.answerLag(ctx, payload)
	default:
		b, err = ad.cluster.Peers.Ask(ctx, owner, wire.MethodStatus, payload)
	}
	if err != nil {
		return nil, err
	}
	r := wire.NewReader(b)
	out := map[uint64]int64{}
	for range r.Count("replicas", 2) {
		replica := r.Uvarint("replica id")
		out[replica] = int64(r.Uvarint("lag"))
	}
	return out, r.Done()
}

func (ad *Admin) answerLag(ctx context.Context, payload []byte) ([]byte, error) {
	r := wire.NewReader(payload)
	id := r.Uvarint("table id")
	if err := r.Done(); err != nil {
		return nil, err
	}
	p, err := ad.host.Progress(ctx, id)
	if err != nil || !p.Leads {
		return nil, &api.Error{Code: api.CodeStaleOwner, Message: "node " + ad.node + " does not own the table"}
	}
	p.Peers = slices.DeleteFunc(p.Peers, func(x rafthost.Peer) bool { return x.Match == 0 })
	b := wire.AppendUvarint(nil, uint64(len(p.Peers)+1))
	b = wire.AppendUvarint(wire.AppendUvarint(b, p.Replica), p.Commit-p.Applied)
	for _, x := range p.Peers {
		b = wire.AppendUvarint(b, x.Replica)
		b = wire.AppendUvarint(b, p.Commit-min(p.Commit, x.Match))
	}
	return b, nil
}
