package main

import (
	"path"
	"slices"
	"strings"
)

// everyPart stands for all parts in an assignment.
const everyPart = "all"

// assignment names the parts to repeat after a change in some folders. Both fields are lists with spaces.
type assignment struct{ folders, parts string }

// assignments is the table of the parts to repeat after a change, besides .ci/run. The longest folder that matches a file
// counts, and a file that matches none repeats every part.
//
// The table is a judgement of where a fault would show, and not a proof: every part runs the same binary. It is better
// that a fix lands with the likely parts repeated than that it waits for all. Its short tests run in .ci/run
// after every change anyway.
func assignments() []assignment {
	const (
		in      = "cmd/tidal/internal/"
		command = in + "commands/"
	)
	return []assignment{
		{"node", "random restart scale faults load"},
		{"node/internal/disk node/internal/format node/internal/state node/internal/raft", "random restart scale faults load backup etcd"},
		{"node/internal/front node/internal/rows node/client node/proxy", "random restart faults load etcd"},
		{"node/internal/front/listener node/internal/raft/peer", "random restart scale certs faults load etcd"},
		{"node/internal/observe node/api", "random restart faults commands"},
		{"node/kit node/rules", everyPart},
		{"node/backup node/recovery " + command + "backup", "random backup"},
		{"pki node/internal/certs roll/certs " + command + "certs", "random certs interop"},
		{"pki/certrules", everyPart},
		{"roll node/binaries " + command + "roll " + command + "serve", "random restart commands interop deploy"},
		{"roll/monitor", "random commands interop deploy"},
		{"roll/certs/delivery pki/certchain", "random interop deploy"},
		{"node/load/etcdmove " + command + "etcd " + command + "proxy", "random etcd"},
		{"node/load node/bench", "random commands"},
		{"roll/provision " + command + "hosts cmd/tidal/packaging goreleaser.yaml Makefile", "random deploy"},
		{"roll/impact roll/drain roll/await " + command + "nodes " + command + "cluster", "random restart scale commands"},
		{"cmd/tidal tui", "random commands"},

		// Tests run the examples, and follow the commands on the manual's pages.
		{"examples", "commands faults interop deploy"},
		{"README.md docs", "random"},
		{"docs/start docs/develop docs/deploy docs/operate docs/repair", "random backup commands deploy"},
		{"docs/reference/backups.md", "random backup deploy"},
		{"docs/reference/certificates.md docs/reference/configuration.md docs/reference/rolls.md", "random interop deploy"},
		{"docs/operate/certificates.md docs/operate/poolers.md", "random interop deploy"},
		{"docs/operate/etcd.md docs/operate/nats.md docs/operate/patroni.md docs/operate/valkey.md", "random interop deploy"},
		{"docs/reference/limits.md docs/deploy/plan.md", "random load deploy"},

		// A subject's own folder repeats that subject.
		{e2eFolder, everyPart},
		{e2eFolder + "/life " + e2eFolder + "/delivery " + e2eFolder + "/compare " + e2eFolder + "/runner", "random"},
		{e2eFolder + "/inmemory", "random backup"},
		{"cmd/tidal/testdata", "random restart"},
		{".ci .github .gitignore .golangci.yml LICENSE", ""},
		{".ci/demo", "commands"},
		{".ci/install", everyPart},
	}
}

// isReachedBy reports whether a change of a file repeats the part.
func (p part) isReachedBy(file string) bool {
	if p.name == basePart || p.name == racePart { // .ci/run is repeated after every change
		return true
	}
	assigned := strings.Fields(partsAssignedTo(file))
	return slices.Contains(assigned, p.name) || slices.Contains(assigned, everyPart)
}

// partsAssignedTo returns the parts to repeat after a change of a file, as in an assignment.
func partsAssignedTo(file string) string {
	isManual := file == "README.md" || isBelow(file, "docs")
	isNoteForContributors := path.Ext(file) == ".md" && !isManual
	switch {
	case isNoteForContributors:
		return ""
	case subjectOf(file) != "":
		return subjectOf(file)
	case strings.HasSuffix(file, "_test.go"):
		return "random"
	}

	assigned := everyPart
	longestMatch := ""
	for _, row := range assignments() {
		for folder := range strings.FieldsSeq(row.folders) {
			if isBelow(file, folder) && len(folder) > len(longestMatch) {
				longestMatch = folder
				assigned = row.parts
			}
		}
	}
	return assigned
}
