package rig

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

// Seen is a row as one node returned it.
type Seen struct {
	Found bool
	etag  string
	Value []byte
}

// row is a write to be read back.
type row struct {
	Write
	truth *Seen // result of the first linearizable read, for a write of unknown outcome
	wrong string
}

// judge describes the fault in a node's version of the row, or returns "".
func (r *row) judge(s Seen) string {
	switch {
	case s.Found && !bytes.Equal(s.Value, RowValue(r.Table, r.Key)):
		return fmt.Sprintf("value is %.60q", s.Value)
	case r.Outcome == Acked && !s.Found:
		return "acknowledged, and lost"
	case r.Outcome == Acked && s.etag != r.etag:
		return fmt.Sprintf("acknowledged as %s, now %s: it was applied again", r.etag, s.etag)
	case r.Outcome == Unsent && s.Found:
		return "never sent, and there"
	case r.Outcome == Refused && s.Found:
		return "refused as not applied (" + r.Why + "), and there"
	case r.Outcome == Doubled:
		return "applied twice: " + r.Why
	case r.truth != nil && (s.Found != r.truth.Found || s.etag != r.truth.etag):
		return fmt.Sprintf("replicas differ: found %v %s here, %v %s elsewhere", s.Found, s.etag, r.truth.Found, r.truth.etag)
	}
	return ""
}

// FollowerLag is the time limit for a follower to apply the last writes.
const FollowerLag = 30 * time.Second

// ReadBack reads every row of a stopped fleet from every node: linearizably, and then from the local
// replica, which may lag by late. It returns the faults, and the number of unknown writes that were
// applied.
func ReadBack(targets []Target, writes []Write, late time.Duration) (wrong []string, applied int) {
	var rows []*row
	for _, w := range writes {
		rows = append(rows, &row{Write: w})
	}
	sound := rows // the rows that were correct so far
	for _, tg := range targets {
		for _, r := range pass(tg, "linearizable", sound) {
			wrong = append(wrong, fmt.Sprintf("%s: %s/%s: %s", tg.Name, r.Table, r.Key, r.wrong))
		}
		sound = slices.DeleteFunc(slices.Clone(sound), func(r *row) bool { return r.wrong != "" })
	}
	for _, tg := range targets {
		bad := sound
		_ = Poll(late, func() error {
			bad = pass(tg, "local", bad)
			if len(bad) > 0 {
				return fmt.Errorf("%d rows", len(bad))
			}
			return nil
		})
		for _, r := range bad {
			wrong = append(wrong, fmt.Sprintf("%s: local: %s/%s: %s", tg.Name, r.Table, r.Key, r.wrong))
		}
	}
	for _, r := range rows {
		if r.truth != nil && r.truth.Found {
			applied++
		}
	}
	return wrong, applied
}

// pass scans the tables of the rows on one node, and returns the rows that are wrong.
func pass(tg Target, consistency string, rows []*row) []*row {
	tr := Transport(tg.TLS)
	defer tr.CloseIdleConnections()
	client := &http.Client{Transport: tr, Timeout: 20 * time.Second}
	tables := map[string][]*row{}
	for _, r := range rows {
		tables[r.Table] = append(tables[r.Table], r)
	}
	for table, expected := range tables {
		stored, err := scanAll(client, tg.Base+"/v1/tables/"+table+"/rows?consistency="+consistency)
		for _, r := range expected {
			if err != nil {
				r.wrong = "read refused: " + err.Error()
				continue
			}
			s := stored[r.Key]
			if r.Outcome == Unknown && r.truth == nil {
				r.truth = &s
			}
			r.wrong = r.judge(s)
		}
	}
	return slices.DeleteFunc(slices.Clone(rows), func(r *row) bool { return r.wrong == "" })
}

// scanAll reads every page of a scan, and returns the rows by key.
func scanAll(client *http.Client, scan string) (map[string]Seen, error) {
	all := map[string]Seen{}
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
			all[r.Key] = Seen{Found: true, etag: api.ETag(r.Version), Value: r.Value}
		}
		if page.Next == "" {
			return all, nil
		}
		next = scan + "&after=" + url.QueryEscape(page.Next)
	}
}

// Get reads one row. A missing table is an error; a missing row is not.
func Get(client *http.Client, address string) (Seen, error) {
	res, err := client.Get(address)
	if err != nil {
		return Seen{}, err
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if err != nil {
		return Seen{}, err
	}
	if res.StatusCode == http.StatusOK {
		return Seen{Found: true, etag: res.Header.Get("ETag"), Value: body}, nil
	}
	var p api.Problem
	if res.StatusCode == http.StatusNotFound && json.Unmarshal(body, &p) == nil && p.Code == api.CodeRowNotFound {
		return Seen{}, nil
	}
	return Seen{}, fmt.Errorf("%d %s", res.StatusCode, bytes.TrimSpace(body))
}
