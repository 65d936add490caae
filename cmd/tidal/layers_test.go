package main_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// floors returns the top-level folders from the top down. A package imports from its own floor and from lower ones.
func floors() []string { return []string{"examples", "cmd", "tui", "roll", "node", "pki"} }

// kit has the helpers. Those that need only the standard library may also be imported from a lower floor.
const kit = "node/kit"

// exampleFiles embeds files, and has no code, so any floor may import it.
const exampleFiles = "examples"

func floorOf(pkg string) int {
	return slices.IndexFunc(floors(), func(floor string) bool { return isBelow(pkg, floor) })
}

// layer is a set of folders of the floor node, with the packages below them.
type layer struct {
	name    string
	folders []string
}

// layers returns the layers of the floor node from the top down. A package imports from its own layer and from lower ones.
// It belongs to the layer with the longest matching folder.
func layers() []layer {
	all := []layer{
		{"recovery", []string{"node/recovery"}},
		{"assembly", []string{"node", "node/proxy"}},
		{"tools", []string{"node/backup", "node/bench", "node/binaries", "node/inquiry", "node/load"}},
		{"client", []string{"node/client"}},
	}
	for name := range strings.FieldsSeq("observe ops certs front rows cluster placement state raft disk format sys") {
		all = append(all, layer{name, []string{"node/internal/" + name}})
	}
	base := []string{"node/config", "node/api", "node/rules/finalize"}
	return append(all, layer{"base", base}, layer{"rules", []string{"node/rules"}}, layer{"kit", []string{kit}})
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
func isTestOnly(pkg string) bool {
	return isBelow(pkg, "cmd/tidal/e2e") || pkg == "node/internal/sim" || strings.HasSuffix(pkg, "test")
}

// prohibition forbids imports that the order of the layers allows. Its entries are folders, with the packages below them.
type prohibition struct {
	why      string
	from, to []string
	except   []string // of to
}

func prohibitions() []prohibition {
	const certificateRules = "pki/certrules" // It needs only the standard library.
	in := func(names string) (folders []string) {
		for name := range strings.FieldsSeq(names) {
			folders = append(folders, "node/internal/"+name)
		}
		return folders
	}
	return []prohibition{
		{why: "a front end reaches rows only through kv", from: in("front"), to: in("cluster placement state disk raft rows/router"), except: in("raft/peer")},
		{why: "the row path reaches a table only through its interfaces", from: in("rows"), to: in("cluster placement state raft"), except: in("raft/peer")},
		{why: "the client links no part of a node", from: []string{"node/client"}, to: []string{"node/internal", "node/config", "pki"}, except: append(in("format/wire certs/renew"), certificateRules)},
		{why: "the client links no part of a node", from: in("certs/renew format"), to: []string{"node/internal", "node/config", "pki"}, except: append(in("format"), certificateRules)},
		{why: "a backup is read and written through the API", from: []string{"node/backup"}, to: []string{"node/internal"}},
		{why: "a helper knows no certificates", from: []string{kit}, to: []string{"pki"}},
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

func TestImportsGoDownTheFloors(t *testing.T) {
	importsOf := map[string][]string{}
	for _, p := range packages(t) {
		importsOf[p.path()] = p.Imports
	}

	for from, imports := range importsOf {
		if isTestOnly(from) {
			continue
		}
		if floorOf(from) < 0 {
			t.Errorf("%s is on no floor", from)
		}

		for _, imported := range imports {
			to, ours := strings.CutPrefix(imported, module+"/")
			switch {
			case !ours, to == exampleFiles:
			case isTestOnly(to):
				t.Errorf("%s imports %s, which is only for tests", from, to)
			case floorOf(to) < floorOf(from) && !isPlainHelper(to, importsOf):
				t.Errorf("%s imports %s, which is on a higher floor", from, to)
			}
		}
	}
}

// isPlainHelper reports whether a package of the kit needs only the standard library, also through other helpers.
func isPlainHelper(pkg string, importsOf map[string][]string) bool {
	needsMore := func(imported string) bool {
		if ours, isOurs := strings.CutPrefix(imported, module+"/"); isOurs {
			return !isPlainHelper(ours, importsOf)
		}
		host, _, _ := strings.Cut(imported, "/")
		return strings.Contains(host, ".")
	}
	return isBelow(pkg, kit) && !slices.ContainsFunc(importsOf[pkg], needsMore)
}

func TestImportsGoDownTheLayersOfNode(t *testing.T) {
	for _, p := range packages(t) {
		if isTestOnly(p.path()) || !isBelow(p.path(), "node") {
			continue
		}
		own := layerOf(p.path())
		if own < 0 {
			t.Errorf("%s is in no layer", p.path())
			continue
		}

		for _, imported := range p.Imports {
			to, ours := strings.CutPrefix(imported, module+"/")
			if ours && isBelow(to, "node") && layerOf(to) < own {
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
