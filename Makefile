# `make help` lists the targets. They need Go, make and coreutils; git adds the commit to the version.

GO     ?= go
PREFIX ?= $(HOME)/.local
# Empty: the version in cmd/tidal/version.go.
VERSION :=
# The tier of `make test`: fast, or smoke to add the slow tests.
TIER := fast
REVISION := $(shell git describe --always --dirty --exclude '*' 2>/dev/null)

# Go needs a home directory for its caches.
export HOME := $(or $(HOME),$(CURDIR)/.home)
# Without cgo, as in a release, so all targets share what is compiled.
export CGO_ENABLED = 0

TOOLS       = $(GO) tool -modfile=.ci/tools/go.mod
GORELEASER ?= $(TOOLS) goreleaser
MODULES     = . $(dir $(wildcard cmd/tidal/e2e/*/go.mod))
# Go would use a default.pgo beside the main package in every build and test, and compile all libraries a second time for it.
PROFILE     = cmd/tidal/packaging/default.pgo
RELEASED    = $(shell cd cmd/tidal/testdata/released && ls -dv *.*.* | tail -n 1)
# `go run` would not pass a signal on.
RUNNER      = $(GO) build -buildvcs=false -o bin/runner ./cmd/tidal/e2e/runner && exec bin/runner

.PHONY: help build install demo demo-etcd package quick test race rolls check verify results soak fuzz figures profile generate clean

help:
	@echo 'make build      bin/tidal'
	@echo 'make install    bin/tidal, optimised with the CPU profile, into ~/.local/bin;'
	@echo '                PREFIX=/usr/local for all users'
	@echo 'make demo       roll three nodes under load, and check that no request fails'
	@echo 'make demo-etcd  look at three real members of etcd, and roll them under load'
	@echo 'make package    archive, deb, rpm and image for this machine, in dist'
	@echo 'make quick      the short tests of the packages that a change reaches'
	@echo 'make test       test every package of the product; TIER=smoke adds the slow tests, as CI does'
	@echo 'make race       the most concurrent packages under the race detector; needs git'
	@echo '                and a C compiler'
	@echo 'make rolls      roll a real etcd, NATS, Valkey and Patroni, as far as they run here;'
	@echo '                SKIPS=fail demands all four'
	@echo 'make check      lint, vet, modules and builds'
	@echo 'make verify     the release check, as root on Debian; PART=NAME runs one part,'
	@echo '                and RUN=REGEXP some tests'
	@echo 'make results    where each part last passed, and which parts a change repeats'
	@echo 'make soak       the release check at full size, with the longest tests'
	@echo 'make fuzz       each fuzz target for T=1m; F=NAME runs one'
	@echo 'make figures    tidal beside etcd, NATS and its last release, for N=1 rounds;'
	@echo '                ARGS go to cmd/tidal/e2e/compare'
	@echo 'make profile    the CPU profile that releases and make install are built with'
	@echo 'make generate   examples/kubernetes/tidal.yaml from the chart, and the pictures'
	@echo '                in docs/img; needs helm'
	@echo 'make clean      remove what the targets made'

# The targets whose binary users run, or whose figures they read, build it with the profile.
PGO := off
install figures: PGO := $(PROFILE)

build:
	$(GO) build -buildvcs=false -pgo=$(PGO) -ldflags '-X main.stamped=$(VERSION) -X main.commit=$(REVISION)' -o bin/tidal ./cmd/tidal

install: build
	mkdir -p $(DESTDIR)$(PREFIX)/bin
	install -m 755 bin/tidal $(DESTDIR)$(PREFIX)/bin/tidal
	@case ":$$PATH:" in *":$(PREFIX)/bin:"*) ;; *) echo 'add $(PREFIX)/bin to your PATH to run it as tidal' ;; esac

demo: build
	@.ci/demo bin/tidal .demo

demo-etcd: build
	.ci/install etcd
	@PATH="$(CURDIR)/bin:$(CURDIR)/.interop:$$PATH" examples/etcd/demo

package:
	mkdir -p bin
	sed "s/goos: \[.*/goos: [linux]/; s/goarch: .*/goarch: [$$($(GO) env GOARCH)]/" goreleaser.yaml >bin/goreleaser.yaml
	$(GORELEASER) release --snapshot --clean --config bin/goreleaser.yaml

quick race results:
	@$(RUNNER) $@

# Go's cache cannot see what a test's child process reads, so no result comes from it.
# The longest packages come first, so that no processor waits for them at the end.
test:
	$(GO) -C cmd/tidal/e2e/compare test -count 1 -vet=off ./...
	@$(RUNNER) $(TIER) -p 4 -parallel 3 -timeout 30m ./cmd/tidal/e2e/restart ./cmd/tidal/e2e/released ./node ./cmd/tidal ./...

rolls:
	@.ci/rolls $(GO) $(or $(SKIPS),allowed)

check:
	$(TOOLS) golangci-lint config verify
	linter=$$($(TOOLS) -n golangci-lint) && for module in $(MODULES); do \
		(cd $$module && $$linter run --allow-serial-runners ./...) || exit; done
	$(GO) vet -tags faults ./...
	$(GO) mod tidy -diff
	GOOS=linux GOARCH=amd64 $(GO) build -buildvcs=false ./...
	GOOS=darwin GOARCH=arm64 $(GO) build -buildvcs=false ./...
	GOOS=windows GOARCH=amd64 $(GO) build -buildvcs=false -o /dev/null ./cmd/tidal
# goreleaser takes minutes to build, so it checks its file only after a change. Commit the new sum.
	sha256sum --check --status .ci/goreleaser.sum || { $(GORELEASER) check && sha256sum goreleaser.yaml >.ci/goreleaser.sum; }

verify soak:
	@$(RUNNER) $@ -part '$(PART)' -run '$(value RUN)'

fuzz:
	@.ci/fuzz $(GO) $(or $(T),1m) $(F)

figures: build
	for name in etcd benchmark kube-apiserver nats-server tidal-$(RELEASED); do .ci/install $$name || exit; done
	$(GO) -C cmd/tidal/e2e/compare run . -rounds $(or $(N),1) $(ARGS) -tidal $(CURDIR)/bin/tidal -programs $(CURDIR)/.interop

profile: build
	.ci/install benchmark
	$(GO) -C cmd/tidal/e2e/compare run . -pgo $(CURDIR)/$(PROFILE) $(ARGS) -tidal $(CURDIR)/bin/tidal -programs $(CURDIR)/.interop

generate: build
	cmd/tidal/packaging/manifests >bin/tidal.yaml
	mv bin/tidal.yaml examples/kubernetes/tidal.yaml
	.ci/pictures bin/tidal .pictures

clean:
	rm -rf .interop .verify .pictures bin dist .demo .home
