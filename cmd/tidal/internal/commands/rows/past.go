package rows

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/backup/moment"
	"tidal/node/client"
)

func atFlag() cli.Flag {
	return &cli.StringFlag{Name: "at", Usage: "read a history table as it was at this `MOMENT`"}
}

func expiryFlag() cli.Flag {
	return &cli.BoolFlag{Name: "expiry", Usage: "also show the row's lease, its TTL and the time that is left"}
}

// resolve returns a table's version at a moment, and tells it unless the user has named it.
func (a *app) resolve(ctx context.Context, cl *client.Client, table string, m moment.Moment) (api.Version, error) {
	found, err := m.Resolve(ctx, cl, table)
	switch {
	case err != nil, m.Version != api.Version{}:
	case m.IsTime():
		a.Notef("table %s at version %s, of %s", table, found.Version, moment.Text(found.Time))
	default:
		a.Notef("table %s at version %s", table, found.Version)
	}
	return found.Version, err
}

// expiryOut is the lease of a row. All fields are absent for a permanent row.
type expiryOut struct {
	Lease     api.LeaseID `json:"lease,omitzero"`
	TTL       *int64      `json:"ttl_seconds,omitempty"` // absent once the lease has ended
	Remaining *int64      `json:"remaining_seconds,omitempty"`
}

func (e *expiryOut) cells() []string {
	switch {
	case e.Lease == 0:
		return []string{"-", "-", "-"}
	case e.TTL == nil:
		return []string{e.Lease.String(), "-", "ended"}
	}
	return []string{e.Lease.String(), fmt.Sprintf("%ds", *e.TTL), fmt.Sprintf("%ds", *e.Remaining)}
}

// readAt reads a row of a history table at a moment, with its lease if that is wanted.
func (a *app) readAt(c *cli.Context, cl *client.Client, table, key string, at moment.Moment) (client.Row, *expiryOut, error) {
	o := client.ScanOptions{From: key, Limit: 1, Local: c.String("consistency") == "local"}
	var err error
	if c.IsSet("at") {
		o.At, err = a.resolve(c.Context, cl, table, at)
	} else {
		o.At, err = cl.CurrentVersion(c.Context, table)
	}
	if err != nil {
		return client.Row{}, nil, err
	}
	page, err := cl.Page(c.Context, table, o)
	if err != nil {
		return client.Row{}, nil, err
	}
	if len(page.Rows) == 0 || page.Rows[0].Key != key {
		return client.Row{}, nil, &api.Error{Code: api.CodeRowNotFound, Message: fmt.Sprintf("the table %s has no row with this key at version %s", table, o.At)}
	}
	found := &page.Rows[0]
	row := client.Row{Value: found.Value, Size: int64(len(found.Value)), Version: found.Version, Node: page.Node}
	if !c.Bool("expiry") {
		return row, nil, nil
	}
	expiry, err := expiryOf(c.Context, cl, table, found.Lease)
	return row, expiry, err
}

func expiryOf(ctx context.Context, cl *client.Client, table string, id api.LeaseID) (*expiryOut, error) {
	if id == 0 {
		return &expiryOut{}, nil
	}
	lease, err := cl.Lease(ctx, table, id)
	if api.CodeOf(err) == api.CodeLeaseNotFound {
		return &expiryOut{Lease: id}, nil
	}
	return &expiryOut{Lease: id, TTL: &lease.TTL, Remaining: &lease.Remaining}, err
}
