package process_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"tidal/node/api"
)

// seen is a row as one node returned it.
type seen struct {
	found bool
	etag  string
	value []byte
}

// row is a write to be read back.
type row struct {
	write
	truth *seen // result of the first linearizable read, for a write of unknown outcome
	wrong string
}

// judge describes the fault in a node's version of the row, or returns "".
func (r *row) judge(s seen) string {
	switch {
	case s.found && !bytes.Equal(s.value, rowValue(r.table, r.key)):
		return fmt.Sprintf("value is %.60q", s.value)
	case r.outcome == acked && !s.found:
		return "acknowledged, and lost"
	case r.outcome == acked && s.etag != r.etag:
		return fmt.Sprintf("acknowledged as %s, now %s: it was applied again", r.etag, s.etag)
	case r.outcome == unsent && s.found:
		return "never sent, and there"
	case r.outcome == refused && s.found:
		return "refused as not applied (" + r.why + "), and there"
	case r.outcome == doubled:
		return "applied twice: " + r.why
	case r.truth != nil && (s.found != r.truth.found || s.etag != r.truth.etag):
		return fmt.Sprintf("replicas differ: found %v %s here, %v %s elsewhere", s.found, s.etag, r.truth.found, r.truth.etag)
	}
	return ""
}

// followerLag is the time limit for a follower to apply the last writes.
const followerLag = 5 * time.Second

// readBack reads every row of a stopped fleet from every node: linearizably, and then from the local
// replica, which may lag by late. It returns the faults, and the number of unknown writes that were
// applied.
func readBack(targets []target, writes []write, late time.Duration) (wrong []string, applied int) {
	var rows []*row
	for _, w := range writes {
		rows = append(rows, &row{write: w})
	}
	sound := rows // the rows that were correct so far
	for _, tg := range targets {
		for _, r := range pass(tg, "linearizable", sound) {
			wrong = append(wrong, fmt.Sprintf("%s: %s/%s: %s", tg.name, r.table, r.key, r.wrong))
		}
		sound = slices.DeleteFunc(slices.Clone(sound), func(r *row) bool { return r.wrong != "" })
	}
	for _, tg := range targets {
		bad := sound
		_ = poll(late, func() error {
			bad = pass(tg, "local", bad)
			if len(bad) > 0 {
				return fmt.Errorf("%d rows", len(bad))
			}
			return nil
		})
		for _, r := range bad {
			wrong = append(wrong, fmt.Sprintf("%s: local: %s/%s: %s", tg.name, r.table, r.key, r.wrong))
		}
	}
	for _, r := range rows {
		if r.truth != nil && r.truth.found {
			applied++
		}
	}
	return wrong, applied
}

// pass scans the tables of the rows on one node, and returns the rows that are wrong.
func pass(tg target, consistency string, rows []*row) []*row {
	tr := transport(tg.tls)
	defer tr.CloseIdleConnections()
	client := &http.Client{Transport: tr, Timeout: 20 * time.Second}
	tables := map[string][]*row{}
	for _, r := range rows {
		tables[r.table] = append(tables[r.table], r)
	}
	for table, expected := range tables {
		stored, err := scanAll(client, tg.base+"/v1/tables/"+table+"/rows?consistency="+consistency)
		for _, r := range expected {
			if err != nil {
				r.wrong = "read refused: " + err.Error()
				continue
			}
			s := stored[r.key]
			if r.outcome == unknown && r.truth == nil {
				r.truth = &s
			}
			r.wrong = r.judge(s)
		}
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return r.wrong == "" })
}

// scanAll reads every page of a scan, and returns the rows by key.
func scanAll(client *http.Client, scan string) (map[string]seen, error) {
	all := map[string]seen{}
	for next := scan; ; {
		res, err := client.Get(next)
		if err != nil {
			return nil, err
		}
		body, err := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if err != nil {
			return nil, err
		}
		var page api.Page
		if res.StatusCode != http.StatusOK || json.Unmarshal(body, &page) != nil {
			return nil, fmt.Errorf("%d %.200s", res.StatusCode, bytes.TrimSpace(body))
		}
		for _, r := range page.Rows {
			all[r.Key] = seen{found: true, etag: api.ETag(r.Version), value: r.Value}
		}
		if page.Next == "" {
			return all, nil
		}
		next = scan + "&after=" + url.QueryEscape(page.Next)
	}
}

// get reads one row. A missing table is an error; a missing row is not.
func get(client *http.Client, address string) (seen, error) {
	res, err := client.Get(address)
	if err != nil {
		return seen{}, err
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err != nil {
		return seen{}, err
	}
	if res.StatusCode == http.StatusOK {
		return seen{found: true, etag: res.Header.Get("ETag"), value: body}, nil
	}
	var p api.Problem
	if res.StatusCode == http.StatusNotFound && json.Unmarshal(body, &p) == nil && p.Code == api.CodeRowNotFound {
		return seen{}, nil
	}
	return seen{}, fmt.Errorf("%d %s", res.StatusCode, bytes.TrimSpace(body))
}
