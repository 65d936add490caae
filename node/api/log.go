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
