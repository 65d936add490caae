package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
)

// PutTable creates a table, which has history unless the settings decline that. If it exists with the
// same settings, created is false. It returns once every live node can route to the table.
func (c *Client) PutTable(ctx context.Context, name string, s api.TableSettings) (table api.Table, created bool, err error) {
	request, err := tableCreation(name, s)
	if err != nil {
		return api.Table{}, false, err
	}

	a, err := c.do(ctx, request)
	// A node of an earlier release names the field that it does not know only in its message.
	if refusal, ok := errors.AsType[*api.Error](err); ok && strings.Contains(refusal.Message, `unknown field "no_history"`) {
		a, err = c.putPlainTableDuringUpgrade(ctx, name, s)
	}
	if err != nil {
		return api.Table{}, false, err
	}
	if err = decode(a.body, &table); err != nil {
		return api.Table{}, false, err
	}
	created = a.status == http.StatusCreated

	if s.NoHistory && table.History != "" {
		return table, created, &api.Error{Code: api.CodeTableExists, Message: "table " + name + " exists with history, which cannot be turned off"}
	}
	if !created || table.History != "" || !s.TakesDefaultHistory() {
		return table, created, nil
	}

	// During an upgrade, a node that does not know the default may have answered.
	withHistory, err := c.SetHistory(ctx, name, api.HistoryDefault)
	if api.CodeOf(err) == api.CodeConflict { // The feature level has no history tables.
		return table, created, nil
	}
	return withHistory, created, err
}

// putPlainTableDuringUpgrade asks each node in the way that it understands, until one answers. A node that does not know
// no_history makes a table without history by default, so both attempts must reach the same node.
func (c *Client) putPlainTableDuringUpgrade(ctx context.Context, name string, s api.TableSettings) (a *answer, err error) {
	ctx, cancel := c.limitCall(ctx, 0)
	defer cancel()

	for _, endpoint := range c.Endpoints() {
		for _, noHistory := range []bool{true, false} {
			s.NoHistory = noHistory
			var request call
			if request, err = tableCreation(name, s); err != nil {
				return nil, err
			}

			a, err = c.send(ctx, endpoint, request)
			if api.CodeOf(err) != api.CodeBadRequest {
				break
			}
		}
		if err == nil {
			return a, nil
		}
		err = asUnreachable(endpoint, err)
	}
	return nil, err
}

func tableCreation(name string, s api.TableSettings) (call, error) {
	body, err := json.Marshal(s)
	if err != nil {
		return call{}, fmt.Errorf("write the table's settings: %w", err)
	}
	return call{method: http.MethodPut, path: tablePath(name), body: body, idempotent: true, writes: true}, nil
}

// SetHistory turns a table's history on, or changes its retention. History cannot be turned off.
func (c *Client) SetHistory(ctx context.Context, name string, h api.History) (api.Table, error) {
	var table api.Table
	err := c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       tablePath(name) + "/history",
		idempotent: true,
		writes:     true,
	}, api.HistoryChange{History: h}, &table)
	return table, err
}

// SetReadOnly makes a table refuse all writes, or take them again. Its leases are neither renewed
// nor expire meanwhile. It needs feature level 4.
func (c *Client) SetReadOnly(ctx context.Context, name string, on bool) (api.Table, error) {
	var table api.Table
	err := c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       tablePath(name) + "/read-only",
		idempotent: true,
		writes:     true,
	}, api.ReadOnlyChange{ReadOnly: &on}, &table)
	return table, err
}

// SetLimits changes some limits of a table. It needs feature level 4.
func (c *Client) SetLimits(ctx context.Context, name string, change api.LimitsChange) (api.Table, error) {
	var table api.Table
	err := c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       tablePath(name) + "/limits",
		idempotent: true,
		writes:     true,
	}, change, &table)
	return table, err
}

// SetPreferredZones chooses the zones whose nodes should own a table. If zones is empty, it removes
// the table's own preference. It needs feature level 4.
func (c *Client) SetPreferredZones(ctx context.Context, name string, zones api.Zones) (api.Table, error) {
	var table api.Table
	err := c.doJSON(ctx, call{
		method:     http.MethodPut,
		path:       tablePath(name) + "/zones",
		idempotent: true,
		writes:     true,
	}, api.ZonesChange{PreferredZones: &zones}, &table)
	return table, err
}

// Reached lists the names of dropped tables, each with the revision at which a new table of that
// name would begin.
func (c *Client) Reached(ctx context.Context) ([]api.Reached, error) {
	var list api.ReachedList
	err := c.get(ctx, "/v1/cluster/revisions", &list)
	return list.Reached, err
}

// Reach sets a minimum revision for each of the given table names. An existing table with a lower
// revision jumps ahead and loses its history, as in a compaction. It needs feature level 4.
func (c *Client) Reach(ctx context.Context, all []api.Reached) error {
	for part := range slices.Chunk(all, api.MaxReached) {
		if err := c.doJSON(ctx, call{method: http.MethodPost, path: "/v1/cluster/revisions", idempotent: true, writes: true}, api.ReachedList{Reached: part}, nil); err != nil {
			return err
		}
	}
	return nil
}

// Compact discards a table's history before the given version, which may come from CurrentVersion.
// This cannot be undone. It is not an error if that version is already compacted. The disk space is
// freed within about 2 minutes, unless the table keeps the revisions: by default it does so for its
// retention, except after the compaction of an admin.
func (c *Client) Compact(ctx context.Context, name string, to api.Version) (api.Compaction, error) {
	var done api.Compaction
	err := c.doJSON(ctx, call{
		method:     http.MethodPost,
		path:       tablePath(name) + "/compact",
		table:      name,
		idempotent: true,
		writes:     true,
	}, api.Compact{Version: &to}, &done)
	return done, err
}

// Table describes a table.
func (c *Client) Table(ctx context.Context, name string) (api.Table, error) {
	var table api.Table
	err := c.get(ctx, tablePath(name), &table)
	return table, err
}

// Tables describes all tables.
func (c *Client) Tables(ctx context.Context) ([]api.Table, error) {
	var list api.TableList
	err := c.get(ctx, "/v1/tables", &list)
	return list.Tables, err
}

// CheckTable compares the replicas of a table. It reads each completely, which may take minutes.
func (c *Client) CheckTable(ctx context.Context, name string) (api.TableCheck, error) {
	var check api.TableCheck
	a, err := c.do(ctx, call{
		method:     http.MethodPost,
		path:       tablePath(name) + "/check",
		idempotent: true,
		timeout:    15 * time.Minute,
	})
	if err != nil {
		return check, err
	}
	return check, decode(a.body, &check)
}

// DropTable drops a table and all of its rows.
func (c *Client) DropTable(ctx context.Context, name string) error {
	// Not idempotent: a retry could find no table, or drop a new table of the same name.
	_, err := c.do(ctx, call{method: http.MethodDelete, path: tablePath(name), writes: true})
	return err
}

// Status returns the responding node's view of the cluster.
func (c *Client) Status(ctx context.Context) (api.Status, error) {
	var s api.Status
	err := c.get(ctx, "/cluster/status", &s)
	return s, err
}

// FreshStatus is a linearizable Status: the metadata leader confirms it with a quorum.
func (c *Client) FreshStatus(ctx context.Context) (api.Status, error) {
	var s api.Status
	err := c.get(ctx, "/cluster/status?consistency=linearizable", &s)
	c.openTunnel(ctx, s.Members)
	return s, err
}

// FreshStatusOf is FreshStatus from the node at an endpoint.
func (c *Client) FreshStatusOf(ctx context.Context, endpoint string) (api.Status, error) {
	var s api.Status
	err := c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/cluster/status?consistency=linearizable"}, &s)
	return s, err
}

// StatusOf returns the view of the cluster from the node at an endpoint.
func (c *Client) StatusOf(ctx context.Context, endpoint string) (api.Status, error) {
	var s api.Status
	return s, c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/cluster/status"}, &s)
}

// LocalStatus returns the local status of the node at an endpoint.
func (c *Client) LocalStatus(ctx context.Context, endpoint string) (api.LocalStatus, error) {
	var s api.LocalStatus
	return s, c.callEndpoint(ctx, endpoint, call{
		method:     http.MethodGet,
		path:       "/cluster/status/local",
		anyCluster: true,
	}, &s)
}

// Health returns the readiness of the node at an endpoint. An unready node is not an error; the
// result has the reasons.
func (c *Client) Health(ctx context.Context, endpoint string) (api.Health, error) {
	var h api.Health
	ctx, cancel := c.limitCall(ctx, 0)
	defer cancel()
	a, err := c.exchange(ctx, endpoint, call{method: http.MethodGet, path: "/health", anyCluster: true})
	if err != nil {
		return h, asUnreachable(endpoint, err)
	}
	if a.status != http.StatusOK && a.status != http.StatusServiceUnavailable {
		return h, refusal(endpoint, http.MethodGet, a)
	}
	return h, decode(a.body, &h)
}

// get reads a JSON document.
func (c *Client) get(ctx context.Context, path string, to any) error {
	a, err := c.do(ctx, call{method: http.MethodGet, path: path, idempotent: true})
	if err != nil {
		return err
	}
	return decode(a.body, to)
}

// asUnreachable converts one endpoint's transport error to an *UnreachableError.
func asUnreachable(endpoint string, err error) error {
	if silent, ok := errors.AsType[*transportError](err); ok {
		return &UnreachableError{Causes: []*EndpointError{{Endpoint: endpoint, Err: silent.err}}}
	}
	return err
}

func decode(body []byte, to any) error {
	if err := json.Unmarshal(body, to); err != nil {
		return fmt.Errorf("read the answer: %w", err)
	}
	return nil
}

func tablePath(name string) string { return "/v1/tables/" + url.PathEscape(name) }
