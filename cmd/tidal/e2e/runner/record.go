package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// entry is a line of a record.
type entry struct {
	check

	Outcome outcome   `json:"outcome"`
	Reason  string    `json:"reason,omitempty"`
	Ended   time.Time `json:"ended"`
	Seconds float64   `json:"seconds"`
	Log     string    `json:"log,omitempty"` // the file with the output, which has the seeds
}

// record is the results of a part on every state of the code. Its path lacks the ending: PATH.jsonl has the entries, and
// the folder PATH the logs.
type record struct{ path string }

// read returns the entry that counts for each check: its first failure, or else its last entry.
func (r record) read() (map[check]entry, error) {
	text, err := os.ReadFile(r.path + ".jsonl")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	entries := map[check]entry{}
	for line := range bytes.Lines(text) {
		var e entry
		if json.Unmarshal(line, &e) != nil { // an interruption has torn it
			continue
		}
		earlier := entries[e.check]
		if earlier.Outcome != failed {
			entries[e.check] = e
		} else if e.Outcome == passed {
			earlier.Reason = "a repeat has passed, so it is flaky"
			entries[e.check] = earlier
		}
	}
	return entries, nil
}

// add appends an entry, and stores its output unless that is empty.
func (r record) add(e entry, output string) error {
	if err := os.MkdirAll(r.path, 0o755); err != nil {
		return err
	}
	if output != "" {
		e.Log = filepath.Join(r.path, fmt.Sprintf("%s-%s.log", e.Name, e.Ended.Format("20060102-150405.000")))
		if err := os.WriteFile(e.Log, []byte(output), 0o644); err != nil {
			return err
		}
	}
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(r.path+".jsonl", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(file, "\n%s", line) // the line break comes first, and so ends a torn line
	return errors.Join(err, file.Close())
}
