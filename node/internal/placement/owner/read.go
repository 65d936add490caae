package owner

import (
	"context"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/answer"
)

// read serves a get, a head or a scan from the replica's present state.
func (t *Tables) read(ctx context.Context, r *replica, req *api.Request) (*api.Response, error) {
	if err := r.checkOpen(); err != nil {
		return nil, err
	}
	r.usage.reads.Add(1)
	read := t.readRow
	if req.Op == api.OpScan {
		read = t.readPage
	}
	applied := r.applied(r.gauge.Applied.Load())
	resp, err := answer.Read(ctx, func(costs answer.Costs) (*api.Response, error) { return read(r.info.ID, req, costs) })
	if err != nil {
		return nil, err
	}
	resp.Applied = applied
	if req.Local {
		resp.Lag = r.lag()
	}
	return resp, nil
}

func (t *Tables) readRow(id api.TableID, req *api.Request, costs answer.Costs) (*api.Response, error) {
	row, found, err := table.Get(t.o.DB, id, req.Key)
	if err != nil || !found {
		return &api.Response{}, err
	}
	if err = store.Meter(costs.Work).Spend(len(row.Value)); err != nil {
		return nil, err
	}
	resp := &api.Response{Found: true, Size: len(row.Value), Version: api.Version{Table: id, Index: row.Version}}
	if req.Op == api.OpGet {
		resp.Value = row.Value
	}
	if err = costs.Hold(len(resp.Value), 0); err != nil {
		return nil, err
	}
	return resp, nil
}

func (t *Tables) readPage(id api.TableID, req *api.Request, costs answer.Costs) (*api.Response, error) {
	rows, more, err := table.Page(meteredDB{t.o.DB, costs.Work}, id, req.Range)
	if err != nil {
		return nil, err
	}
	size := 0
	for i := range rows {
		size += len(rows[i].Key) + len(rows[i].Value)
	}
	if err = costs.Hold(size, len(rows)); err != nil {
		return nil, err
	}
	return &api.Response{Version: api.Version{Table: id}, Rows: rows, More: more}, nil
}

// meteredDB opens views that report their work.
type meteredDB struct {
	db   *store.DB
	work store.Meter
}

// View implements mvcc.Viewer.
func (m meteredDB) View(lo, hi []byte) (*store.View, error) {
	v, err := m.db.View(lo, hi)
	if err == nil {
		v.SetMeter(m.work)
	}
	return v, err
}

// lag returns how many entries the replica lacks, or api.UnknownLag.
func (r *replica) lag() uint64 {
	if !r.gauge.Current.Load() {
		return api.UnknownLag
	}
	known := max(r.gauge.Commit.Load(), r.gauge.Frontier.Load())
	applied := r.gauge.Applied.Load()
	return max(known, applied) - applied
}
