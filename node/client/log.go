package client

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"tidal/node/api"
)

// LogOptions select a page of a table's log. The zero value selects the first page of all changes.
type LogOptions struct {
	Prefix string // only keys that begin with it
	Key    string // only this key; cannot be combined with Prefix
	// After is a version, or the field Next of the previous page. If it is empty, the page begins
	// at the oldest version.
	After    string
	KeysOnly bool // the changes have no values
}

// Log reads a page of a history table's past changes, with their times and clients. It needs
// feature level 4.
func (c *Client) Log(ctx context.Context, table string, o LogOptions) (api.LogPage, error) {
	q := url.Values{}
	setUnlessEmpty(q, "prefix", o.Prefix)
	setUnlessEmpty(q, "key", o.Key)
	setUnlessEmpty(q, "after", o.After)
	if o.KeysOnly {
		q.Set("keys_only", "true")
	}
	return fetch[api.LogPage](ctx, c, call{
		method: http.MethodGet,
		path:   tablePath(table) + "/log?" + q.Encode(),
		table:  table,
	})
}

// MomentAt returns the version that a history table had at a time. If its history does not go back
// that far, the error's code is api.CodeCompacted. It needs feature level 4.
func (c *Client) MomentAt(ctx context.Context, table string, at time.Time) (api.Moment, error) {
	return c.moment(ctx, table, url.Values{"time": {at.UTC().Format(time.RFC3339Nano)}})
}

// MomentAgo returns the version that a history table had the given time ago, measured by the
// cluster's clocks. See MomentAt.
func (c *Client) MomentAgo(ctx context.Context, table string, age time.Duration) (api.Moment, error) {
	return c.moment(ctx, table, url.Values{"age": {age.String()}})
}

func (c *Client) moment(ctx context.Context, table string, q url.Values) (api.Moment, error) {
	return fetch[api.Moment](ctx, c, call{
		method: http.MethodGet,
		path:   tablePath(table) + "/moment?" + q.Encode(),
		table:  table,
	})
}
