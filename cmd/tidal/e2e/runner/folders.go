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
	return slices.Concat(assignmentsOfSharedHelpers(), assignmentsOfProduct(), assignmentsOfManual(), assignmentsOfTools())
}

// These lists of parts recur in the table. Each begins with a space, so that it can be appended to another.
const (
	systemParts  = " interop-etcd interop-nats interop-valkey interop-patroni"
	interopParts = " interop" + systemParts + " interop-pooler interop-certs"
	// rollParts are those in which tidal rolls a cluster.
	rollParts = " restart released commands deploy" + interopParts
)

// assignmentsOfSharedHelpers has the code that several areas use. Each of these rows must name all parts of the packages
// that import its folders, which TestChangeOfASharedHelperRepeatsThePartsOfItsUsers checks.
func assignmentsOfSharedHelpers() []assignment {
	const foreign = e2eFolder + "/harness/foreign"
	return []assignment{
		{"node/kit node/rules pki/certrules roll/contexts cmd/tidal/internal/console", everyPart},
		{"pki/handshake", "random scale certs" + rollParts},
		{"roll/remote", "random scale certs etcd" + rollParts},

		{e2eFolder + "/harness " + e2eFolder + "/tier", everyPart},
		{e2eFolder + "/inmemory", "random backup"},
		{foreign, "released" + interopParts},
		{foreign + "/serverconfig", "random released load backup etcd" + interopParts},
		{foreign + "/damaged " + foreign + "/healthy", systemParts},
		{foreign + "/pausedroll", "released" + systemParts},
	}
}

func assignmentsOfProduct() []assignment {
	const (
		command = "cmd/tidal/internal/commands/"
		system  = "roll/internal/system/"
	)
	return []assignment{
		{"node", "random restart released scale faults load"},
		{"node/internal/disk node/internal/format node/internal/state node/internal/raft", "random restart released scale faults load backup etcd"},
		{"node/internal/front node/internal/rows node/client node/proxy", "random restart faults load etcd"},
		{"node/internal/front/listener node/internal/raft/peer", "random restart scale certs faults load etcd"},
		{"node/internal/observe node/api", "random restart released faults commands"},
		{"node/backup node/recovery " + command + "backup", "random released backup"},
		{"node/load node/bench", "random commands"},
		{"node/load/etcdmove " + command + "etcd " + command + "proxy", "random etcd"},
		{"node/inquiry", "random faults commands"},

		{"pki node/internal/certs " + command + "certs", "random released certs interop-certs"},
		{"roll/certs", "random released certs interop-certs deploy"},
		{"roll/certs/delivery", "random released interop-certs deploy"},

		{"roll " + command + "contexts " + command + "roll", "random" + rollParts},
		{"roll/monitor", "random commands deploy" + interopParts},
		{"roll/impact roll/drain roll/await " + command + "nodes " + command + "cluster", "random restart scale commands"},
		{command + "hosts cmd/tidal/packaging goreleaser.yaml Makefile", "random deploy"},
		{"roll/provision", "random certs deploy"},

		// Only the rolls of tidal's own nodes run this code.
		{"roll/store roll/kube node/binaries " + command + "serve", "random restart released commands interop deploy"},

		// The part deploy has the tests of etcd and Patroni with Debian's packages. A template also says how to deliver
		// certificates, and so does the file with Valkey's reload.
		{system + "etcd", "random interop-etcd deploy"},
		{system + "nats", "random interop-nats"},
		{system + "valkey", "random interop-valkey"},
		{system + "patroni", "random interop-patroni interop-pooler deploy"},
		{"roll/profile/etcd.tmpl", "random interop-etcd interop-certs deploy"},
		{"roll/profile/nats.tmpl", "random interop-nats interop-certs"},
		{"roll/profile/valkey.tmpl " + system + "valkey/reload.go", "random interop-valkey interop-certs"},
		{"roll/profile/patroni.tmpl", "random interop-patroni interop-pooler interop-certs deploy"},

		{"cmd/tidal tui", "random commands"},
	}
}

// assignmentsOfManual exists because tests run the examples, and follow the commands on the manual's pages.
func assignmentsOfManual() []assignment {
	return []assignment{
		{"examples", "commands faults interop interop-etcd interop-certs deploy"},
		{"README.md docs", "random"},
		{"docs/start docs/develop docs/deploy docs/operate docs/repair", "random backup commands deploy"},
		{"docs/reference/backups.md", "random backup deploy"},
		{"docs/reference/certificates.md docs/reference/configuration.md docs/operate/certificates.md", "random interop-certs deploy"},
		{"docs/reference/rolls.md docs/systems/poolers.md", "random interop interop-pooler deploy"},
		{"docs/systems/certificates.md docs/systems/reference/certificates.md", "random interop-certs deploy"},
		{"docs/systems/start.md", "random interop-etcd interop-nats interop-valkey interop-patroni deploy"},
		{"docs/systems/switchover.md", "random interop-etcd"},
		{"docs/systems/etcd.md docs/systems/patroni.md", "random deploy"},
		{"docs/systems/nats.md", "random interop-nats"},
		{"docs/systems/valkey.md", "random interop-valkey"},
		{"docs/reference/limits.md docs/deploy/plan.md", "random load deploy"},
	}
}

// assignmentsOfTools needs no row for a subject's own folder, which repeats that subject.
func assignmentsOfTools() []assignment {
	return []assignment{
		{e2eFolder, everyPart},
		{e2eFolder + "/life " + e2eFolder + "/delivery " + e2eFolder + "/compare " + e2eFolder + "/runner", "random"},
		{"cmd/tidal/testdata", "random restart released" + systemParts},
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
