package main_test

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// layer is a set of folders, with the packages below them.
type layer struct {
	name    string
	folders []string
}

// layers returns the layers from the top down. A package imports from its own layer and from lower ones. It belongs to
// the layer with the longest matching folder.
func layers() []layer {
	all := []layer{
		{"programs", []string{"cmd/tidal", "examples"}},
		{"commands", []string{"cmd/tidal/internal/commands"}},
		{"engines", []string{"cmd/tidal/internal"}},
		{"shell", []string{"cmd/tidal/internal/shell", "cmd/tidal/internal/early", "cmd/tidal/internal/moment"}},
		{"recovery", []string{"node/recovery"}},
		{"assembly", []string{"node", "node/proxy"}},
		{"tools", []string{"roll", "tui", "node/backup"}},
		{"client", []string{"node/client"}},
	}
	for name := range strings.FieldsSeq("observe ops certs front rows cluster placement state raft disk format sys") {
		all = append(all, layer{name, []string{"node/internal/" + name}})
	}
	base := []string{"pki", "node/config", "node/api", "node/limited", "node/usertext", "node/unstable/finalize"}
	return append(all, layer{"base", base}, layer{"unstable", []string{"node/unstable"}})
}

// layerOf returns the index of a package's layer, or -1.
func layerOf(pkg string) int {
	found, longest := -1, ""
	for i, l := range layers() {
		for _, folder := range l.folders {
			if isBelow(pkg, folder) && len(folder) > len(longest) {
				found, longest = i, folder
			}
		}
	}
	if longest == "node" && pkg != "node" {
		return -1
	}
	return found
}

func isBelow(pkg, folder string) bool { return strings.HasPrefix(pkg+"/", folder+"/") }

// isTestOnly reports whether a package only tests. It may import any package, and none imports it.
func isTestOnly(pkg string) bool { return isBelow(pkg, "cmd/tidal/e2e") || pkg == "node/internal/sim" }

// prohibition forbids imports that the order of the layers allows. Its entries are folders, with the packages below them.
type prohibition struct {
	why      string
	from, to []string
	except   []string // of to
}

func prohibitions() []prohibition {
	in := func(names string) (folders []string) {
		for name := range strings.FieldsSeq(names) {
			folders = append(folders, "node/internal/"+name)
		}
		return folders
	}
	return []prohibition{
		{why: "a front end reaches rows only through kv", from: in("front"), to: in("cluster placement state disk raft rows/router"), except: in("raft/peer")},
		{why: "the row path reaches a table only through its interfaces", from: in("rows"), to: in("cluster placement state raft"), except: in("raft/peer")},
		{why: "the client links no part of a node", from: []string{"node/client"}, to: []string{"node/internal", "node/config", "pki"}, except: in("format/wire certs/renew")},
		{why: "the client links no part of a node", from: in("certs/renew format"), to: []string{"node/internal", "node/config", "pki"}, except: in("format")},
		{why: "a backup is read and written through the API", from: []string{"node/backup"}, to: []string{"node/internal"}},
		{why: "raft knows no tables", from: in("raft/rafthost raft/raftlog"), to: in("raft/peer format/history")},
		{
			why:  "a pure package takes time and randomness as arguments, and returns facts",
			from: in("placement/place placement/ready sys/pace"), to: []string{"net", "os", "log", "math/rand", "crypto/rand"},
		},
		{why: "a state machine depends only on its entries", from: in("state"), to: []string{"net", "os"}},
		{why: "a planner knows no transport", from: in("raft/liveness placement/balance ops/scale"), to: []string{"net"}},
		{
			why:  "a controller knows no HTTP",
			from: in("cluster placement raft/rafthost ops/admin ops/export observe/overview disk/identity format/apierr"), to: []string{"net/http"},
		},
	}
}

func isBelowAny(pkg string, folders []string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return isBelow(pkg, folder) })
}

func TestImportsGoDownTheLayers(t *testing.T) {
	for _, p := range packages(t) {
		if isTestOnly(p.path()) {
			continue
		}
		own := layerOf(p.path())
		if own < 0 {
			t.Errorf("%s is in no layer", p.path())
			continue
		}
		for _, imported := range p.Imports {
			to, ours := strings.CutPrefix(imported, module+"/")
			if ours && (isTestOnly(to) || layerOf(to) < own) {
				t.Errorf("%s imports %s, which is above its layer %s", p.path(), to, layers()[own].name)
			}
		}
	}
}

func TestNoImportIsProhibited(t *testing.T) {
	for _, p := range packages(t) {
		for _, rule := range prohibitions() {
			for _, imported := range p.Imports {
				to := strings.TrimPrefix(imported, module+"/")
				if isBelowAny(p.path(), rule.from) && isBelowAny(to, rule.to) && !isBelowAny(to, rule.except) {
					t.Errorf("%s imports %s: %s", p.path(), to, rule.why)
				}
			}
		}
	}
}

// A rule for a folder that has moved would pass for ever.
func TestImportRulesNameExistingFolders(t *testing.T) {
	var folders []string
	for _, l := range layers() {
		folders = append(folders, l.folders...)
	}
	for _, rule := range prohibitions() {
		folders = slices.Concat(folders, rule.from, rule.except)
		for _, to := range rule.to {
			if isBelow(to, "node") {
				folders = append(folders, to)
			}
		}
	}
	for _, folder := range folders {
		if _, err := os.Stat(filepath.Join(root, folder)); err != nil {
			t.Error(err)
		}
	}
}

func TestContributingShowsTheLayers(t *testing.T) {
	members := map[int][]string{}
	for _, p := range packages(t) {
		i := layerOf(p.path())
		if isTestOnly(p.path()) {
			continue
		}
		if isBelowAny(p.path(), []string{"node/internal", "node/unstable", "cmd/tidal/internal"}) {
			members[i] = append(members[i], path.Base(p.path()))
		} else if !strings.Contains(p.path(), "/internal/") {
			members[i] = append(members[i], p.path())
		}
	}
	var picture strings.Builder
	for i, l := range layers() {
		fmt.Fprintf(&picture, "%-10s %s\n", l.name, strings.Join(members[i], " "))
	}
	if !strings.Contains(projectFiles(t, "CONTRIBUTING.md")["CONTRIBUTING.md"], "```\n"+picture.String()+"```") {
		t.Errorf("CONTRIBUTING.md lacks this picture:\n%s", &picture)
	}
}
