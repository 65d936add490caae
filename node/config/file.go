package config

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"tidal/node/kit/usertext"
)

// readFile loads the values of a tidal.toml.
func (e *Effective) readFile(path string) error {
	text, err := usertext.ReadFile(path, MaxFile)
	if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	var problems []error
	for _, p := range Decode(text, &e.Config, nearestKey) {
		if p.Text == "unknown key version" && bytes.Contains(text, []byte("[clusters.")) {
			return &KeyError{
				Key: path, Text: "this is an operator's file, with the clusters that commands talk to, and not the configuration of a node",
				Hint: "`TIDAL_CONFIG=FILE tidal context list` checks it",
			}
		}
		p.Key = path + ":" + p.Key
		problems = append(problems, p)
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	// Decode again into a map, to find the keys that the file sets.
	var present map[string]map[string]any
	if err := toml.Unmarshal(text, &present); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	for _, k := range Keys() {
		section, name, _ := strings.Cut(k.Name, ".")
		if _, ok := present[section][name]; !ok {
			continue
		}
		e.Origin[k.Name] = "file " + path
		if err := k.makeAbsolute(&e.Config, filepath.Dir(path)); err != nil {
			return fmt.Errorf("%s: %s: %w", path, k.Name, err)
		}
	}
	return nil
}

// nearestKey returns the key or section that an unknown key may stand for, or "".
func nearestKey(key []string) string {
	var known []string
	for _, k := range Keys() {
		section, _, _ := strings.Cut(k.Name, ".")
		known = append(known, k.Name, section)
	}
	return Nearest(strings.Join(key, "."), known)
}
