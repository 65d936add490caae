package contexts

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
)

// hintsSuffix is appended to the path of the operator's file to name its cache.
const hintsSuffix = ".cache"

// hintsVersion is the format of the cache.
const hintsVersion = 1

// hintsFile is the cache of members' addresses and silent endpoints.
type hintsFile struct {
	Version  int                   `json:"version"`
	Contexts map[string]hintsEntry `json:"contexts"`
}

// hintsEntry is the cache of one context. It is void once the context has other endpoints.
type hintsEntry struct {
	client.Hints

	Endpoints []string `json:"endpoints"`
}

// contextHints is the client.HintStore of a context.
type contextHints struct {
	path, name string
	endpoints  []string
}

// read returns the cache. A missing, damaged or oversized file is an empty cache.
func (s contextHints) read() hintsFile {
	var file hintsFile
	var text []byte
	if info, err := os.Stat(s.path); err == nil && info.Mode().IsRegular() { // a pipe would block
		text, _ = usertext.ReadFile(s.path, config.MaxFile)
	}
	if json.Unmarshal(text, &file) != nil || file.Version != hintsVersion || file.Contexts == nil {
		return hintsFile{Version: hintsVersion, Contexts: map[string]hintsEntry{}}
	}
	return file
}

// Load implements client.HintStore.
func (s contextHints) Load() client.Hints {
	if e := s.read().Contexts[s.name]; slices.Equal(e.Endpoints, s.endpoints) {
		return e.Hints
	}
	return client.Hints{}
}

// Save implements client.HintStore.
func (s contextHints) Save(h client.Hints) {
	file := s.read()
	file.Contexts[s.name] = hintsEntry{Hints: h, Endpoints: s.endpoints}
	_ = s.write(file) // in a read-only directory commands work without the cache
}

func (s contextHints) write(file hintsFile) error {
	text, err := json.Marshal(file)
	if err != nil {
		return err
	}
	return files.Replace(s.path, text, files.Private)
}

// Remembered returns the cache of the target's context.
func (t Target) Remembered() client.Hints { return t.hints.Load() }

// InputsFolder returns the cache of the files that the target's nodes have read. It is "" without a context.
func (t Target) InputsFolder() string {
	if t.hints == nil {
		return ""
	}
	return filepath.Join(strings.TrimSuffix(t.hints.path, hintsSuffix)+".inputs", t.Name)
}

// Forget deletes the cache of the target's context.
func (t Target) Forget() error {
	if err := os.RemoveAll(t.InputsFolder()); err != nil {
		return fault.WithCode(fault.Config, err)
	}

	file := t.hints.read()
	if _, there := file.Contexts[t.Name]; !there {
		return nil
	}
	delete(file.Contexts, t.Name)
	return fault.WithCode(fault.Config, t.hints.write(file))
}
