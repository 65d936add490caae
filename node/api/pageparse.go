package api

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// pageOpening begins every page that a node writes.
const pageOpening = `{"rows":[`

// ParsePage reads the answer to a scan, as json.Unmarshal would. Its rows are most of the work of a list, so they take
// the faster parser of batches if they can. The values may alias body.
//
// Deprecated: internal to tidal.
func ParsePage(body []byte) (Page, error) {
	var page Page
	rows, rest, parsed := parsePageRows(body)
	if !parsed {
		err := json.Unmarshal(body, &page)
		return page, err
	}

	err := json.Unmarshal(slices.Concat([]byte(pageOpening), rest), &page)
	page.Rows = rows
	return page, err
}

// parsePageRows returns the rows of a page, and the text from the end of their array on. It gives up at anything that it
// does not know, such as a field of a later release.
func parsePageRows(body []byte) (rows []Row, rest []byte, parsed bool) {
	text, isPage := bytes.CutPrefix(body, []byte(pageOpening))
	if !isPage || !utf8.Valid(text) {
		return nil, nil, false
	}

	p := batchParser{b: text, arena: make([]byte, 0, len(text))}
	rows = make([]Row, 0, min(bytes.Count(text, []byte("{")), MaxRows))
	for !bytes.HasPrefix(p.b, []byte("]")) {
		if len(rows) > 0 && !p.next(',') {
			return nil, nil, false
		}
		row, known := p.pageRow()
		if !known {
			return nil, nil, false
		}
		rows = append(rows, row)
	}
	return rows, p.b, true
}

func (p *batchParser) pageRow() (row Row, known bool) {
	if !p.next('{') {
		return row, false
	}
	for {
		name, err := p.string("a field's name")
		if err != nil || !p.next(':') {
			return row, false
		}

		switch string(name) {
		case fieldKey:
			row.Key, err = p.key(fieldKey)
		case fieldKeyBase64:
			row.KeyBase64, err = p.base64(fieldKeyBase64)
		case fieldBase64:
			row.Value, err = p.base64(fieldBase64)
		case fieldVersion:
			row.Version, err = p.version(fieldVersion)
		case "lease":
			row.Lease, err = parseText(p, "lease", ParseLeaseID)
		default:
			return row, false
		}

		if err != nil || !p.next(',') {
			return row, err == nil && p.next('}')
		}
	}
}
