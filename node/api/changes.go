package api

import "encoding/json"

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
