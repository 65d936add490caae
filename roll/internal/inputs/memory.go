package inputs

import (
	"bytes"
	"encoding/json"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"time"

	"tidal/node/kit/files"
	"tidal/roll/internal/machine"
)

const (
	memoryVersion  = 1
	mostRecordSize = 16 << 20
)

// Memory keeps digests of the files that earlier looks have seen, because no machine knows what a file has held before.
// It is a cache: without it, more is unknown. It is safe for concurrent use.
type Memory struct {
	// Folder is on the operator's machine. If it is empty or cannot be written, the memory ends with the process.
	Folder string

	records sync.Map // The values are JSON, as in the files.
}

// record is the memory of one program on one node.
type record struct {
	Version int `json:"version"`
	// Machine tells whether the digests have the same key as new ones.
	Machine string `json:"machine"`
	Process string `json:"process,omitempty"`
	// Request and Sums let the next look get by with one login.
	Request machine.InputRequest  `json:"request"`
	Sums    map[string]string     `json:"sums"`
	Files   map[string]fileRecord `json:"files"`
}

type fileRecord struct {
	// Latest is the content at the last look, which the file has had at least since Since.
	Latest digests   `json:"latest"`
	Since  time.Time `json:"since"`
	// Loaded is the content that the process has read at the Load with the id LoadID. With IsGuess, it is only the first
	// content that tidal has seen after that.
	Loaded      digests `json:"loaded"`
	LoadID      string  `json:"load"`
	IsGuess     bool    `json:"guess,omitempty"`
	HasSettings bool    `json:"has_settings,omitempty"`
}

func (m *Memory) pathOf(name string) string {
	return filepath.Join(m.Folder, url.QueryEscape(name)+".json")
}

// load returns an empty record if there is no usable one.
func (m *Memory) load(name string) *record {
	if stored, isKnown := m.records.Load(name); isKnown {
		text, _ := stored.([]byte)
		return parseRecord(text)
	}
	if m.Folder == "" {
		return &record{}
	}

	text, _ := files.ReadLimited(m.pathOf(name), mostRecordSize) // A missing file is an empty memory.
	m.records.Store(name, text)
	return parseRecord(text)
}

func parseRecord(text []byte) *record {
	var parsed record
	if json.Unmarshal(text, &parsed) != nil || parsed.Version != memoryVersion {
		return &record{}
	}
	return &parsed
}

func (m *Memory) store(name string, remembered *record) {
	text, err := json.Marshal(remembered)
	if err != nil {
		return
	}

	stored, _ := m.records.Swap(name, text)
	former, _ := stored.([]byte)
	if m.Folder != "" && !bytes.Equal(former, text) && os.MkdirAll(m.Folder, 0o700) == nil {
		_ = files.Replace(m.pathOf(name), text, files.Private) // Commands also work in a folder that is read-only.
	}
}
