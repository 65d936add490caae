package main

import (
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"
)

// An exported name is promised for ever, so each new one is a decision. At a release, next.txt is emptied.
func TestNewGoNamesAreListed(t *testing.T) {
	tree, versions := treeOf(t), releases(t)
	last := &recorded{tree: tree, dir: filepath.Join(releasedDir, versions[len(versions)-1], "go"), read: map[string]*types.Package{}}
	var added []string
	for _, path := range tree.exported {
		if !slices.Contains(last.packages(t), path) {
			added = append(added, path)
			continue
		}
		was, err := last.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		now, err := tree.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range apidiff.Changes(was, now).Changes {
			if name, isNew := strings.CutSuffix(c.Message, ": added"); isNew {
				added = append(added, path+"."+name)
			}
		}
	}
	list := filepath.Join(releasedDir, "next.txt")
	text, err := os.ReadFile(list)
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.Fields(string(text))
	for _, name := range added {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is new: make it internal, or add it to %s if the programs of others need it", name, list)
		}
	}
	for _, name := range listed {
		if !slices.Contains(added, name) {
			t.Errorf("%s lists %s, which is not new since the last release", list, name)
		}
	}
}
