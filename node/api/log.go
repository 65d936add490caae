package api

import (
	"encoding/json"
	"strconv"
	"time"
)

// LogPage is the answer of GET /v1/tables/{table}/log.
type LogPage struct {
	// Revisions ascend. The changes of the last one may continue on the next page. A page may be empty although more follow.
	Revisions []LogRevision `json:"revisions"`
	// Next is the value of after for the next page: a version, or a place within one. It is absent on the last page.
	Next    string  `json:"next,omitempty"`
	Version Version `json:"version"` // of the table
	Oldest  Version `json:"oldest"`  // the oldest version that can be read
}

// LogRevision is one request or expiry in a table's log.
type LogRevision struct {
	Version Version `json:"version"`
	// Time is that of the owner's clock. It is absent, like the client, for a revision from before feature level 4.
	Time    time.Time   `json:"time,omitzero"`
	Client  string      `json:"client,omitempty"` // absent for the expiry of a lease
	Changes []LogChange `json:"changes"`
}

// LogChange is a put or a delete in a table's log.
type LogChange struct {
	Key     string  `json:"key"`
	Deleted bool    `json:"deleted,omitempty"`
	Value   []byte  `json:"value,omitzero"`        // absent in a delete, and with keys_only
	Created Version `json:"created,omitzero"`      // of the write that created the row
	Writes  int64   `json:"writes,omitempty"`      // puts since then, with this one
	Lease   LeaseID `json:"lease,omitzero"`        // whose end deletes the row
	TTL     int64   `json:"ttl_seconds,omitempty"` // of that lease, as granted
}

// Moment is the answer of GET /v1/tables/{table}/moment.
type Moment struct {
	Version Version   `json:"version"` // that the table had at the requested time
	Time    time.Time `json:"time"`    // from which it had that version
}

// MarshalJSON writes a key or value that is not UTF-8 in base64.
func (c LogChange) MarshalJSON() ([]byte, error) {
	var o jsonObject
	o.bytes(fieldKey, []byte(c.Key))
	o.flag("deleted", c.Deleted)
	o.bytes(fieldValue, c.Value)
	o.version("created", c.Created)
	if c.Writes != 0 {
		o.raw("writes", strconv.FormatInt(c.Writes, 10))
	}
	o.lease(c.Lease)
	if c.TTL != 0 {
		o.raw("ttl_seconds", strconv.FormatInt(c.TTL, 10))
	}
	return o.close(), nil
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (c *LogChange) UnmarshalJSON(b []byte) error {
	type fields LogChange
	var j struct {
		fields

		KeyBase64   []byte  `json:"key_base64"`
		Text        *string `json:"value"`
		ValueBase64 []byte  `json:"value_base64"`
	}
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	*c = LogChange(j.fields)
	c.Key = c.Key + string(j.KeyBase64)
	c.Value = j.ValueBase64
	if j.Text != nil {
		c.Value = []byte(*j.Text)
	}
	return nil
}

// HistoryRow is a row of a history table. The index of a version is a revision.
type HistoryRow struct {
	Key     string  `json:"key"`
	Value   []byte  `json:"value,omitzero"`   // absent if it was not asked for, and in a delete
	Version Version `json:"version"`          // of its last write
	Created Version `json:"created,omitzero"` // of the write that created it; absent in a delete
	Lease   LeaseID `json:"lease,omitzero"`   // whose end deletes it
}

// RowChange is a put or a delete that a watch reports.
type RowChange struct {
	HistoryRow

	Deleted  bool        `json:"deleted,omitempty"`  // by a request, or by the end of its lease
	Previous *HistoryRow `json:"previous,omitempty"` // the row before the change, if there was one and the watch asked for it
}

// Revision is a line of a watch. The watch has reported all its changes up to the version, and resumes after it.
type Revision struct {
	Version Version     `json:"version"`
	Changes []RowChange `json:"changes"` // of one request or expiry; none in the first line and in reports of progress
}

// MarshalJSON writes a key or value that is not UTF-8 in base64.
func (r HistoryRow) MarshalJSON() ([]byte, error) { return r.object().close(), nil }

func (r HistoryRow) object() *jsonObject {
	o := &jsonObject{}
	o.bytes(fieldKey, []byte(r.Key))
	o.bytes(fieldValue, r.Value)
	o.version(fieldVersion, r.Version)
	o.version("created", r.Created)
	o.lease(r.Lease)
	return o
}

// MarshalJSON writes a key or value that is not UTF-8 in base64.
func (c RowChange) MarshalJSON() ([]byte, error) {
	o := c.object()
	o.flag("deleted", c.Deleted)
	if c.Previous != nil {
		o.name("previous")
		o.b = append(o.b, c.Previous.object().close()...)
	}
	return o.close(), nil
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (r *HistoryRow) UnmarshalJSON(b []byte) error {
	var c RowChange
	err := c.UnmarshalJSON(b)
	*r = c.HistoryRow
	return err
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (c *RowChange) UnmarshalJSON(b []byte) error {
	var j struct {
		Key         string      `json:"key"`
		KeyBase64   []byte      `json:"key_base64"`
		Value       *string     `json:"value"`
		ValueBase64 []byte      `json:"value_base64"`
		Version     Version     `json:"version"`
		Created     Version     `json:"created"`
		Lease       LeaseID     `json:"lease"`
		Deleted     bool        `json:"deleted"`
		Previous    *HistoryRow `json:"previous"`
	}
	if err := json.Unmarshal(b, &j); err != nil {
		return err
	}
	row := HistoryRow{Key: j.Key + string(j.KeyBase64), Value: j.ValueBase64, Version: j.Version, Created: j.Created, Lease: j.Lease}
	if j.Value != nil {
		row.Value = []byte(*j.Value)
	}
	*c = RowChange{HistoryRow: row, Deleted: j.Deleted, Previous: j.Previous}
	return nil
}
