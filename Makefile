# `make help` and `make help-long` list the targets. They need Go, make and coreutils; a C compiler adds the
# race detector to the tests, and git adds the commit to the version.

GO      ?= go
N       ?= 1
SEEDS   ?= 500
# Empty: the version in cmd/tidal/version.go.
VERSION :=
REVISION := $(shell git describe --always --dirty --exclude '*' 2>/dev/null)

# Go needs a home directory for its caches.
export HOME := $(or $(HOME),$(CURDIR)/.home)

TOOLS    = $(GO) tool -modfile=.ci/tools/go.mod
BUILD    = CGO_ENABLED=0 $(GO) build -buildvcs=false -ldflags '-X main.stamped=$(VERSION) -X main.commit=$(REVISION)'
PROCESS  = tidal/cmd/tidal/e2e/process
TESTED   = $(GO) run ./.ci/tested $(GO)

.PHONY: help build demo test check lint bench sim graceful failover controls idle ready gap planned top topcost roll rolltrouble interop rotate clean torn figures release-check nemesis slowclients

help:
	@echo 'make build       bin/tidal'
	@echo 'make install     bin/tidal into ~/.local/bin; PREFIX=/usr/local for all users'
	@echo 'make demo        three nodes on this machine: write, read, stop, clean up'
	@echo 'make quick       all tests but those of real processes, without the race detector'
	@echo 'make test        all but the long tests; some with the race detector if there is a C compiler'
	@echo 'make check       what CI checks besides the tests: lint, vet, modules, builds, release file'
	@echo 'make clean       remove what the targets made'
	@echo 'make help-long   packaging, measurements and the long tests'

# .ci/nightly runs the groups after the first, with the arguments that they show here.
.PHONY: help-long
help-long:
	@echo 'tools: build, generate and measure'
	@echo '  make lint               only the linter'
	@echo '  make package            archive, deb, rpm and container image for this machine, in dist'
	@echo '  make release-check      have goreleaser check its file'
	@echo '  make manifests          render examples/kubernetes/tidal.yaml from the chart; needs helm'
	@echo '  make pictures           draw the pictures in docs/img anew, from a cluster on this machine'
	@echo '  make pages              every block of the tutorial, the deployment pages and the drills: tutorial, drills, server and kubernetes'
	@echo '  make bench              the benchmarks of the packages'
	@echo '  make profiles           the part of interop that rolls etcd, NATS, Valkey and Patroni beside a plain loop'
	@echo '  make figures N=3        tidal beside etcd, NATS and its last release, N rounds; installs them; needs micromamba; ARGS go to cmd/tidal/e2e/compare'
	@echo
	@echo 'random: generated histories and inputs'
	@echo '  make sim SEEDS=500      the simulator, from that many seeds'
	@echo '  make life SEEDS=200     certificates through the procedures and accidents of a cluster, in virtual time, from that many seeds'
	@echo '  make race               every package with goroutines under the race detector; needs a C compiler'
	@echo '  make torn               damage at every byte of a small database: each is noticed'
	@echo '  make fuzz T=1m          each fuzz target for so long; F=NAME one of them'
	@echo
	@echo 'restarts: planned change refuses nothing'
	@echo '  make graceful N=5       restart three nodes under load, N times, and count what is refused'
	@echo '  make planned N=10       restarts by SIGTERM and in place, of three and five nodes, N times each: the longest waits'
	@echo '  make ready N=20         nodes that come back to an idle cluster, of each kind N: ready when caught up, and not before'
	@echo '  make gap N=5            hand every table of a node over, N times, and measure how long it has no owner'
	@echo '  make roll N=10          roll clusters of three and of five nodes under writers, N times each'
	@echo '  make rolltrouble        operators that die or sleep, nodes that do not come back'
	@echo '  make upgrade N=3        upgrade and roll back under writers: from each release, built from git, and N times with three and five nodes'
	@echo '  make rotate N=5         rotate the authority, killing the command and a node in every phase, N times'
	@echo
	@echo 'scaling: nodes join and leave'
	@echo '  make scale N=10         3 to 5 to 3 nodes under writers, N times; MB=20 of rows in TABLES=10; KILLS=1 kills nodes meanwhile'
	@echo '  make certcases          automatic certificates with lifetimes of seconds: load, rotations, wrong clocks, theft, restores'
	@echo '  make scalecases         dead nodes, a cancelled removal, the upgrade from release 0.1.0 and back; builds that from git'
	@echo '  make zones              nodes 80 ms away own nothing after a start, a roll, a crash and a scale-out, take over when they must, and read with few round trips'
	@echo '  make moved N=100        kill the owner of a table at the moment at which a replica has left it, N times'
	@echo '  make badlink            a follower gets a table of 500 MB over a link that resets every 8 s'
	@echo
	@echo 'faults: processes, networks and disks fail; as root'
	@echo '  make failover N=5       kill and freeze the owner of tables under load, N times: how long they are unavailable'
	@echo '  make coordination N=3   watches, locks and TTLs through a roll, a removal and a kill, with etcdctl lock, N times; builds etcdctl'
	@echo '  make controls N=5       tests with a defect switched on, N times: each must notice it'
	@echo '  make nemesis N=10       break processes, networks and disks at random while members change, and check the histories'
	@echo '  make recover N=12       destroy two of three disks under load, N times: recover, and check the report'
	@echo '  make archive            an archive in SeaweedFS through a roll, a kill, an outage and the loss of all disks; its memory and cost; needs micromamba'
	@echo '  make truth              kill, freeze, fill, expel and cut off nodes: every command must report the facts'
	@echo
	@echo 'load: many clients, tables and rows'
	@echo '  make slow               the short forms of neighbours, coordination and truth'
	@echo '  make overload           five times the load that the cluster can take, for MINUTES=30, with a roll in the middle'
	@echo '  make neighbours         256 callers send the costliest requests, and another table must not notice; CASES=regexp selects some'
	@echo '  make slowclients        5,000 connections that send a byte a second: closed, cheap, and other clients are unaffected'
	@echo '  make idle               CPU and memory of 10,000 idle tables'
	@echo '  make topcost            what tidal top costs with 10,000 tables, itself and the nodes that it asks'
	@echo '  make backup             back 1,000,000 rows up under writers and restore them; beside etcd if it is in PATH'
	@echo
	@echo 'manual: its commands work as printed; as root'
	@echo '  make tutorial           the commands of README.md, the tutorial and some task pages; all links'
	@echo '  make drills             the drills for lost and full disks; needs jq'
	@echo '  make top                tidal top on real terminals, over a real cluster with its nodes away for a minute; needs tmux'
	@echo '  make monitoring         the alert rules and the dashboard against metrics of real faults; needs promtool'
	@echo '  make installed          install from git and from the archive, and build a program that imports the client'
	@echo '  make server             the deployment pages and the disasters on three Debian systems, and the upgrade from 0.1.0; needs debootstrap'
	@echo
	@echo 'interop: other programs work with tidal'
	@echo '  make interop            etcd, nats-server, Deno and BoringSSL on our certificates, and `make profiles`: etcd, NATS, Valkey and Patroni under tidal roll; installs them; needs micromamba'
	@echo '  make etcd               the etcd API judged by Kubernetes, etcd, etcdctl, Patroni and libraries; PARTS names some of its parts; needs micromamba'
	@echo '  make stepca             a cluster on the certificates of a real step-ca, through four renewals; part of make interop'
	@echo '  make openapi-client     generate a TypeScript client from docs/openapi.json and run it against a node; needs npm'
	@echo
	@echo 'kubernetes: needs root, cgroups v1 and micromamba'
	@echo '  make kubernetes         install, scale, upgrade and break a cluster on a real Kubernetes'

build:
	$(BUILD) -o bin/tidal ./cmd/tidal

PREFIX ?= $(HOME)/.local
.PHONY: install
install: build
	mkdir -p $(DESTDIR)$(PREFIX)/bin
	install -m 755 bin/tidal $(DESTDIR)$(PREFIX)/bin/tidal
	@case ":$$PATH:" in *":$(PREFIX)/bin:"*) ;; *) echo 'add $(PREFIX)/bin to your PATH to run it as tidal' ;; esac

GORELEASER ?= $(TOOLS) goreleaser
.PHONY: package installed server kubernetes manifests monitoring
package:
	mkdir -p bin
	sed "s/goos: \[.*/goos: [linux]/; s/goarch: .*/goarch: [$$($(GO) env GOARCH)]/" goreleaser.yaml >bin/goreleaser.yaml
	$(GORELEASER) release --snapshot --clean --config bin/goreleaser.yaml

kubernetes: .interop/weed
installed server kubernetes: package
	cmd/tidal/e2e/install/$@

manifests:
	cmd/tidal/packaging/manifests >examples/kubernetes/tidal.yaml

monitoring:
	TIDAL_MONITORING=1 TIDAL_PPROF=1 $(GO) test -count=1 -timeout 15m -v -run '^(TestEachAlertFiresOnItsFault|TestBundleOutlasts.*)$$' $(PROCESS)

demo: build
	@.ci/demo bin/tidal .demo

# Go caches the results of packages that a change does not reach. Tests of whole nodes mostly wait, so more of them run
# at a time than there are processors.
.PHONY: quick
quick: export CGO_ENABLED = 0
quick: export GOGC = 400
quick:
	$(TESTED) -short -vet=off -p 4 -parallel 8 -timeout 10m $$($(GO) list -f '{{if ne .ImportPath "$(PROCESS)"}}{{.ImportPath}}{{end}}' ./...)

# `make test` runs each test once, in one of three stages. RACED has the packages whose tests the race detector hardly
# slows down. The tests of real processes measure time, so nothing else may take the processor from them. SLOW has those
# that `make slow` runs instead.
# The race detector needs -cpu 1. Go 1.26 runs all timers of a synctest bubble in one race context, and the detector
# crashes when two threads run timers at once.
RACED = $(addprefix ./node/internal/,sys/... raft/liveness raft/peer rows/forward rows/kv rows/router rows/traffic)
RACE = GOGC=400 GORACE=atexit_sleep_ms=0 $(TESTED) $$race -vet=off -p 3 -parallel 4 -timeout 10m
FIND_RACE = race=; if .ci/has-cc "$$($(GO) env CC)"; then race='-race -cpu 1'; export CGO_ENABLED=1; \
	else echo 'no C compiler works here: testing without the race detector'; fi
SLOW = '^Test(SomeCostlyRequestsSpareNeighbours|WatchesLocksAndTTLsHoldThroughRollRemovalAndKill|CommandsSoonReportFactsAfterFault)$$'
test:
	CGO_ENABLED=0 GOGC=400 $(TESTED) -vet=off -p 3 -parallel 4 -timeout 10m $(filter-out $(PROCESS) $(shell $(GO) list $(RACED)),$(shell $(GO) list ./...))
	CGO_ENABLED=0 $(GO) -C cmd/tidal/e2e/compare test ./...
	@$(FIND_RACE); $(RACE) $(RACED)
	CGO_ENABLED=0 $(TESTED) -vet=off -timeout 10m -parallel 5 -skip $(SLOW) $(PROCESS)

.PHONY: slow race
slow:
	CGO_ENABLED=0 $(TESTED) -count=1 -vet=off -timeout 10m -run $(SLOW) $(PROCESS)

# PLAIN has the packages that start no goroutines, or hardly any, and so are left out of `make race`. The goroutines of store
# and of the commands, and the nodes of e2e/life, meet the detector in the tests of whole nodes and of the engines.
PLAIN = ./cmd/tidal ./cmd/tidal/e2e/harness ./cmd/tidal/e2e/life ./node/api ./node/config ./node/limited ./node/unstable/... ./pki/internal/... \
	$(addprefix ./cmd/tidal/internal/,authority await binaries bucket dump moment nodefile provision rotation) \
	$(addprefix ./cmd/tidal/internal/commands/,certs dev etcd roll/profile rows top) \
	$(addprefix ./node/internal/,format/... state/... disk/... sim certs/certwatch cluster/addressbook cluster/claims \
		observe/events observe/health observe/logtail ops/compare ops/keyusage ops/orders placement/balance placement/directory placement/place placement/ready \
		raft/raftlog rows/requests sys/process)
# BULKY has tests of the other packages that are left out too. The detector makes so much input outlast the time
# limits of requests, also those of the tests beside them.
BULKY = TestAtLimits.* TestEveryRouteRefusesExactlyTheUnauthorized TestFullDisksRefusePutsOnlyWithoutAQuorumWithSpace \
	TestLimitsAndDefaultsSurviveRecoveryAndRestoreOfFullTables TestBackupAndRepeatedRestorePassALimitOfReadsAndKeepTheTargetsLimits \
	TestRestoreContinuesAfterRowsOfACompleteTableHaveExpired TestInterruptedRestoreOfHistoryTableStaysClosedAndContinues \
	TestFullDedupCacheRefusesOnlyNewWritesOfItsKind TestRatesCountRequestsBytesAndVisitedRows TestClientThatCompactsCannotFillTheDisk \
	TestFullFollowerAcceptsEntriesOfOlderTerms TestCrashOrRemovalWithinAnEntryLeavesNothingOfIt \
	TestScreenFitsAnyTerminalSize TestTheCursorFollowsItsRow TestScreensMatchGoldenFiles
BULKY_PATTERN = '^($(subst $() ,|,$(BULKY)))$$'
race:
	@$(FIND_RACE); $(RACE) -skip $(BULKY_PATTERN) $(filter-out $(PROCESS) $(shell $(GO) list $(PLAIN)),$(shell $(GO) list ./...))

# Without cgo, as in a release: so everything here shares what is compiled.
check lint: export CGO_ENABLED = 0

check: lint
	$(GO) vet -tags faults ./...
	$(GO) mod tidy -diff
	GOOS=linux GOARCH=amd64 $(GO) build -buildvcs=false ./...
	GOOS=darwin GOARCH=arm64 $(GO) build -buildvcs=false ./...
	GOOS=windows GOARCH=amd64 $(GO) build -buildvcs=false -o /dev/null ./cmd/tidal
	@sha256sum --check --quiet --strict .ci/goreleaser.sum || \
		{ echo 'goreleaser.yaml is not as it was last checked: run make release-check'; exit 1; }

# goreleaser takes minutes to build from nothing, and its file seldom changes: what CI looks at
# is whether it is the one that goreleaser accepted.
release-check:
	$(GORELEASER) check
	sha256sum goreleaser.yaml >.ci/goreleaser.sum

lint:
	$(TOOLS) golangci-lint config verify
	$(TOOLS) golangci-lint run --allow-serial-runners ./...
	linter=$$($(GO) tool -modfile=.ci/tools/go.mod -n golangci-lint) && cd cmd/tidal/e2e/compare && $$linter run --allow-serial-runners ./...

bench:
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: pages tutorial fuzz
pages: tutorial drills server kubernetes

tutorial:
	TIDAL_PAGES=1 $(GO) test -count 1 -timeout 10m -run '^Test(IntroductoryPagesRunAsPrinted|ScriptsFollowEveryBlock.*|RelativeLinksInDocsResolve)$$' -v ./cmd/tidal

.PHONY: openapi-client
openapi-client: build
	.ci/openapi-client bin/tidal

fuzz:
	@.ci/fuzz $(GO) $(or $(T),1m) $(F)

sim: export GOGC = 800
sim:
	TIDAL_SIM_SEEDS=$(SEEDS) $(GO) test -count=1 -timeout 60m -v ./node/internal/sim
	TIDAL_MEMBER_SEEDS=$(SEEDS) $(GO) test -count=1 -timeout 60m -v -run '^Test(ConcurrentFoundingYieldsOneCluster|AbsentNodeFollowsAgain)$$' ./node/internal/cluster

.PHONY: life
life: SEEDS = 200
life:
	GOGC=400 LIFE_SEEDS=1-$(SEEDS) $(GO) test -count=1 -timeout 240m -v ./cmd/tidal/e2e/life

graceful:
	GRACEFUL_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestGracefulRestartsRefuseNothing$$' $(PROCESS)

failover:
	FAILOVER_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^Test(KilledOwnerIsReplacedWithoutRefusals|FrozenOwnerIsReplacedAndAnswersNothingStale|OwnerWithFrozenDiskIsReplaced)$$' $(PROCESS)

controls:
	TIDAL_CONTROLS=$(N) $(GO) test -count=1 -timeout 120m -v -run '^TestControl' $(PROCESS)

# As root, for namespaces and file systems of its own.
D ?= 60s
nemesis:
	NEMESIS_RUNS=$(N) NEMESIS_FOR=$(D) $(GO) test -count=1 -timeout 120m -v -run '^TestHistoriesStayLinearizableUnderRandomFaults$$' $(PROCESS)

slowclients:
	TIDAL_SLOWCLIENTS=1 $(GO) test -count=1 -timeout 20m -v -run '^TestSlowClientsAreClosedAndDelayNobody$$' $(PROCESS)

.PHONY: backup recover drills
ROWS ?= 1000000
backup:
	BACKUP_ROWS=$(ROWS) $(GO) test -count=1 -timeout 20m -v -run '^TestBackupScale' $(PROCESS)

recover:
	RECOVER_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestRecoveryReportsExactlyWhatWasLost$$' $(PROCESS)

.PHONY: archive
archive: .interop/weed .interop/age
	TIDAL_ARCHIVE=1 TIDAL_INTEROP=$(CURDIR)/.interop $(GO) test -count=1 -timeout 60m -parallel 1 -v -run '^TestArchive' $(PROCESS)

.interop/weed:
	micromamba create -yq -p $(CURDIR)/.interop/seaweedfs -c conda-forge seaweedfs
	ln -sf seaweedfs/bin/weed $@

.interop/age:
	command -v age || { apt-get update -qq && apt-get install -y -qq --no-install-recommends age; }
	mkdir -p .interop && ln -sf "$$(command -v age)" $@

drills:
	TIDAL_DRILLS=1 $(GO) test -count=1 -timeout 20m -v -run '^TestDrills' $(PROCESS)

torn:
	TIDAL_TORN=1 $(GO) test -count=1 -timeout 60m -v -run '^Test(TornWAL|LossOfSyncedWAL|FlippedBits|DamagedSideFile|MissingFiles)' ./node/internal/disk/store

idle:
	TIDAL_IDLE=1 $(GO) test -count=1 -timeout 20m -v -run '^TestIdleTablesQuiesceAndCostLittle$$' $(PROCESS)

ready:
	READY_RUNS=$(N) $(GO) test -count=1 -timeout 120m -v -run '^TestNodeIsReadyOnlyOnceCaughtUp$$' $(PROCESS)

# Run it on an idle machine.
planned:
	INPLACE_RUNS=$(N) $(GO) test -count=1 -timeout 120m -v -run '^TestInPlaceRestartsRefuseNothing$$' $(PROCESS)
	INPLACE_RUNS=$(N) INPLACE_NODES=5 $(GO) test -count=1 -timeout 120m -v -run '^TestInPlaceRestartsRefuseNothing$$' $(PROCESS)
	GRACEFUL_RUNS=$(N) GRACEFUL_NODES=5 $(GO) test -count=1 -timeout 120m -v -run '^TestGracefulRestartsRefuseNothing$$' $(PROCESS)
	GRACEFUL_RUNS=$(N) $(GO) test -count=1 -timeout 120m -v -run '^TestRepeatedRestartOfOneNodeRefusesNothing$$' $(PROCESS)

.PHONY: overload
overload:
	OVERLOAD_MINUTES=$(or $(MINUTES),30) $(GO) test -count=1 -timeout 240m -v -run '^TestClusterSurvivesFivefoldLoadAndARoll$$' $(PROCESS)

.PHONY: neighbours
neighbours:
	TIDAL_NEIGHBOURS=1 NEIGHBOURS_CASES='$(value CASES)' $(GO) test -count=1 -timeout 90m -v -run '^TestCostliestRequestsSpareNeighbours$$' $(PROCESS)

.PHONY: moved
moved:
	MOVED_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestVoterTakesOverWhenOwnerDiesAfterMove$$' $(PROCESS)

.PHONY: badlink
badlink:
	BADLINK_MB=500 $(GO) test -count=1 -timeout 20m -v -run '^TestSnapshotArrivesOverResettingLink$$' $(PROCESS)

.PHONY: zones
zones:
	TIDAL_ZONES=1 $(GO) test -count=1 -timeout 20m -v -run '^TestFarNodes' $(PROCESS)

.PHONY: certcases
certcases:
	CERT_CASES=1 $(GO) test -count=1 -timeout 30m -parallel 2 -v -run '^TestAutomatic' $(PROCESS)

.PHONY: scale scalecases
scale:
	SCALE_RUNS=$(N) SCALE_MB=$(MB) SCALE_TABLES=$(TABLES) SCALE_KILLS=$(KILLS) $(GO) test -count=1 -timeout 240m -v -run '^TestGrowingAndShrinkingRefusesNothing$$' $(PROCESS)

scalecases: .interop/tidal-0.1.0
	SCALE_CASES=1 SCALE_OLD=$(CURDIR)/$< $(GO) test -count=1 -timeout 30m -v -run '^TestScale' $(PROCESS)

RELEASE_0.1.0 = a5fa1b1
RELEASE_0.2.0 = fa88c48
RELEASE_0.3.0 = 131c949
.interop/tidal-0.1.0 .interop/tidal-0.2.0 .interop/tidal-0.3.0: .interop/tidal-%:
	mkdir -p $@.src
	git archive $(RELEASE_$*) | tar -x -C $@.src
	cd $@.src && CGO_ENABLED=0 $(GO) build -buildvcs=false -ldflags '-X main.stamped=$*' -o $(CURDIR)/$@ ./cmd/tidal
	rm -rf $@.src

gap:
	GAP_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestHandOverGapIsShortAndRefusesNothing$$' $(PROCESS)

.PHONY: pictures
pictures: build
	.ci/pictures bin/tidal .pictures

top:
	TIDAL_TMUX=1 $(GO) test -count=1 -timeout 10m -run '^TestTmuxRendersGoldenScreens$$' ./tui
	TIDAL_TOP=60s $(GO) test -count=1 -timeout 20m -v -run '^TestTop(Follows|Starts|Leaves|Ends)' $(PROCESS)

.PHONY: truth
truth:
	TIDAL_TRUTH=1 $(GO) test -count=1 -timeout 20m -v -run '^TestCommandsReportFactsAfterEachFault$$' $(PROCESS)

topcost:
	TIDAL_TOP_COST=1 $(GO) test -count=1 -timeout 20m -v -run '^TestWatchingManyTablesCostsLittle$$' $(PROCESS)

roll:
	ROLL_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestRollInPlaceRefusesNothing$$' $(PROCESS)
	ROLL_RUNS=$(N) ROLL_NODES=5 $(GO) test -count=1 -timeout 60m -v -run '^TestRollInPlaceRefusesNothing$$' $(PROCESS)

.PHONY: upgrade
upgrade: .interop/tidal-0.1.0 .interop/tidal-0.2.0 .interop/tidal-0.3.0
	UPGRADE_FROM='$(abspath $^)' $(GO) test -count=1 -timeout 30m -v -run '^TestUpgradeFromReleaseAndRollbackKeepData$$' $(PROCESS)
	UPGRADE_RUNS=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestUpgradeRollbackAndFinalizeRefuseNothing$$' $(PROCESS)
	UPGRADE_RUNS=$(N) UPGRADE_NODES=5 $(GO) test -count=1 -timeout 90m -v -run '^TestUpgradeRollbackAndFinalizeRefuseNothing$$' $(PROCESS)

rolltrouble:
	ROLL_OPERATORS=1 ROLL_PAUSES=1 $(GO) test -count=1 -timeout 30m -v -run '^Test(RollAdmitsOneOperatorAtATime|RollPausesBeforeItRisksAQuorum|RollPausesAtEachFaultAndResumes|RollByCommandRefusesNothing)$$' $(PROCESS)

rotate:
	TIDAL_ROTATE=$(N) $(GO) test -count=1 -timeout 60m -v -run '^TestCertsRotate' $(PROCESS)

# They are built in modules of their own, so that nothing of them gets into ours. The sshd
# is installed if it is missing: this target skips nothing.
ETCD ?= v3.7.3
NATS ?= v2.15.2
DENO ?= 2.9.6
interop: .interop/etcd .interop/etcdctl .interop/nats-server .interop/deno .interop/bssl
	.ci/sshd
	TIDAL_INTEROP=$(CURDIR)/.interop $(GO) test -count=1 -timeout 15m -v -run 'TakesOurCertificates$$|^Test(RollOverSSHRestartsNodesAndQuotesNames|RollOfEtcdStopsOneMemberAtATime|RollOfEtcdDetectsTwoMembersDown)$$' $(PROCESS)

# Its module keeps the dependencies of etcd and Kubernetes out of ours. The parts measure time, so they run one by one.
PARTS ?= storage differ robust change libraries etcdctl patroni
KUBERNETES ?= 1.34
.PHONY: etcd
etcd: build .interop/etcd .interop/etcdctl $(if $(filter change,$(PARTS)),.interop/kube-apiserver .interop/kubectl .interop/etcdutl)
	$(if $(filter patroni,$(PARTS)),.ci/patroni)
	$(if $(filter libraries,$(PARTS)),.ci/libraries)
	cd cmd/tidal/e2e/etcd && TIDAL_BIN=$(CURDIR)/bin/tidal TIDAL_INTEROP=$(CURDIR)/.interop CGO_ENABLED=0 \
		$(GO) test -count=1 -p 1 -timeout 60m -v $(addprefix ./,$(PARTS))

.interop/kube-apiserver:
	micromamba create -yq -p $(CURDIR)/$@.env -c conda-forge kubernetes-server=$(KUBERNETES)
	ln -s kube-apiserver.env/bin/kube-apiserver $@

.interop/kubectl:
	micromamba create -yq -p $(CURDIR)/$@.env -c conda-forge kubernetes-client=$(KUBERNETES)
	ln -s kubectl.env/bin/kubectl $@

NATSCLI ?= v0.5.1
VALKEY  ?= 9.1
.PHONY: profiles
interop: profiles
profiles: .interop/etcd .interop/etcdctl .interop/nats-server .interop/nats .interop/valkey-server
	.ci/sshd
	.ci/patroni
	TIDAL_INTEROP=$(CURDIR)/.interop $(GO) test -count=1 -timeout 60m -v -run '^TestProfileRolls' $(PROCESS)

# Debian's and conda's builds of gRPC use OpenSSL, unlike that of pip.
.interop/bssl:
	command -v bssl-tool || { apt-get update -qq && apt-get install -y -qq --no-install-recommends android-boringssl; }
	mkdir -p .interop && ln -sf "$$(command -v bssl-tool)" $@

.interop/nats:
	.ci/foreign github.com/nats-io/natscli/nats $(NATSCLI) . $@

.interop/valkey-server:
	micromamba create -yq -p $(CURDIR)/.interop/valkey -c conda-forge valkey-server=$(VALKEY)
	ln -sf valkey/bin/valkey-cli valkey/bin/valkey-server .interop

.PHONY: coordination
coordination: .interop/etcdctl
	TIDAL_INTEROP=$(CURDIR)/.interop $(GO) test -count=$(N) -timeout 30m -v -run '^TestWatchesLocksAndTTLsHoldThroughRollRemovalAndKill$$' $(PROCESS)

figures: build .interop/etcd .interop/benchmark .interop/kube-apiserver .interop/nats-server .interop/tidal-0.3.0
	cd cmd/tidal/e2e/compare && CGO_ENABLED=0 $(GO) run . -rounds $(N) $(ARGS) -tidal $(CURDIR)/bin/tidal -programs $(CURDIR)/.interop

# Some key stores and databases are left out of both programs, for a shorter build.
STEPCA ?= v0.30.2
STEP   ?= v0.31.0
STEPGO  = GOFLAGS="$$GOFLAGS -tags=noazurekms,nobadgerv1,nomysql,nopgx,notpmkms" .ci/foreign
.PHONY: stepca
interop: stepca
stepca: .interop/step-ca .interop/step
	TIDAL_INTEROP=$(CURDIR)/.interop $(GO) test -count=1 -timeout 15m -v -run '^TestClusterRunsOnStepCACertificatesThroughRenewals$$' $(PROCESS)

.interop/step-ca:
	$(STEPGO) github.com/smallstep/certificates/cmd/step-ca $(STEPCA) . $@

.interop/step:
	$(STEPGO) github.com/smallstep/cli/cmd/step $(STEP) . $@

.interop/etcd:
	.ci/foreign go.etcd.io/etcd/server/v3 $(ETCD) . $@

.interop/benchmark:
	.ci/foreign go.etcd.io/etcd/v3/tools/benchmark $(ETCD) . $@

.interop/etcdctl:
	.ci/foreign go.etcd.io/etcd/etcdctl/v3 $(ETCD) . $@

.interop/etcdutl:
	.ci/foreign go.etcd.io/etcd/etcdutl/v3 $(ETCD) . $@

.interop/nats-server:
	.ci/foreign github.com/nats-io/nats-server/v2 $(NATS) . $@

.interop/deno:
	.ci/deno $(DENO) $@

clean:
	rm -rf .interop .pictures bin dist .demo .home
