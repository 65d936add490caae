package backup

import (
	"cmp"
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/client"
)

// reading is a table as one source delivers it.
type reading struct {
	header TableHeader
	rows   Rows
	close  func()
	terms  []api.LeaseTerm
}

// export begins to read a table at one moment.
func (c *creation) export(ctx context.Context, address string, a attempt) (reading, error) {
	revisions := c.hasHistory(a.table)
	e, err := c.cl.ExportWith(ctx, address, a.table, client.ExportOptions{Rate: c.o.Rate, Local: a.local, Wait: a.wait, Revisions: revisions})
	if err != nil {
		return reading{}, err
	}
	h := TableHeader{Name: a.table, Replicas: e.Replicas, Position: e.Position, Node: e.Node, Time: e.Time}
	switch {
	case e.ClusterID != c.w.contents.ClusterID:
		err = fmt.Errorf("%s belongs to another cluster, with id %s", address, e.ClusterID)
	case e.Closed:
		err = &api.Error{Code: api.CodeNotReady, Message: closedReason}
	case e.Revision != 0:
		h.History = cmp.Or(e.History, c.view.tables[a.table].History)
		h.Revision = e.Revision
	case e.History != "" && revisions: // the replica has not switched yet, so its versions are log indexes
		h.History = e.History
		h.Revision = max(int64(e.Position.Index), 1)
		h.Unswitched = true
	case e.History != "": // it was turned on after the tables were listed, and the rows may not fit the format
		err = &api.Error{Code: api.CodeConflict, Message: "it became a history table during the backup"}
	}
	if err != nil {
		e.Close()
		return reading{}, err
	}
	return reading{h, e.Rows, e.Close, e.Terms}, nil
}
