# Run `make` to see what there is to make.

# Debian's own Go may come first, all the more as sudo makes its own PATH: then the one of /usr/local/go is meant.
export PATH := $(if $(shell .ci/check-tools 2>&1),/usr/local/go/bin:)$(PATH)
GO        ?= go
VERSION   ?= $(shell .ci/version)
LDFLAGS   := -s -w -X main.version=$(VERSION)
# With this entry point, idle health check helpers need almost no memory: see docs/architecture.md.
# Before make 4.4, $(shell) does not get the exported PATH.
ENTRY      = $(shell PATH='$(PATH)'; .ci/keeper-flag $$($(GO) env GOARCH))
TESTFLAGS ?=
# Only the command line selects a group: some shells export a GROUP of their own.
GROUP     :=
# Directories of packages that `make test` and `make lab` leave out, because the caller has tested them.
EXCEPT    :=
FUZZTIME  ?= 10m
SIM_SEEDS ?= $(or $(SEEDS),$(if $(SIM_SEED),1,50))
DATA_SEEDS ?= 1 2 3

# Tests, tools and programs use the same compiler settings, so that each package is compiled once. All are linked
# without debugging information, so none is generated.
export CGO_ENABLED = 0
export GOFLAGS := $(sort $(GOFLAGS) -trimpath -buildvcs=false -gcflags=all=-dwarf=false)
# Property tests draw the same inputs in every run. `make soak` sets 0, which draws new ones.
export RAPID_SEED ?= 1

folders   := $(wildcard cmd sync reconcile cluster policy fixtures)
# Packages whose long tests need root. `make test` runs their short tests, and `make lab` all of them.
as-root   := cluster/runtime/containerd cluster/network
sim       := $(wildcard fixtures/sim)
# What runs the built programs: go test can't see that they changed, so its cache must not answer. Each keeps two cores busy.
whole     := /fixtures/(lab|demo/tour)$$
# The core of the lab. `make test` runs the deployment, and `make lab` the rest. All others run in `make acceptance`.
lab-core  := ^Test(Cluster|AgentKilled|ContainerdKilled|Reboot|BadInput|Sources|SecretsStayHidden|Volumes|Nodes)$$
deployment := ^TestAgentKilled$$
# Two packages per CPU, because many tests wait for timers and disks.
at-once    = -p $$((2 * $$(getconf _NPROCESSORS_ONLN)))
# Expands to a command that tests the packages $(2), apart from those of EXCEPT, with the flags $(1).
test-dirs  = $(if $(filter-out $(EXCEPT),$(2)),$(1) $(TESTFLAGS) $(addprefix ./,$(filter-out $(EXCEPT),$(2))))

.DEFAULT_GOAL := help
.PHONY: help check race-check build core kubernetes deps unit test acceptance groups current compat cross vuln soak soak-data dist lab sim
.PHONY: histories race race-all lint fmt cover bench demo demo-stop vm ci release-check site pictures clean

check:
	@.ci/check-tools

race-check:
	@.ci/check-tools race

##@ Get started

help: ## show this list
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } \
		/^[a-z-]+:.*## / { printf "  %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

deps: check ## install containerd, runc and nftables where they are missing
	@.ci/deps

demo: deps core ## run the guided demo and leave it running; NODES=3 runs a cluster
	@$(GO) run -trimpath -buildvcs=false ./fixtures/demo/tour up

demo-stop: core ## remove every trace of the demo, of either kind
	@$(GO) run -trimpath -buildvcs=false ./fixtures/demo/tour stop

##@ Build

build: core ## build gitopsd, gitopsctl and their helper programs into ./bin
	@GO=$(GO) .ci/build cmd/gitops-render . -ldflags '-s -w'

# Without Helm and Kustomize, which take minutes to compile.
core: check
	@GO=$(GO) .ci/build . ./cmd/... -ldflags '$(LDFLAGS)' -ldflags './cmd/gitops-keeper=$(LDFLAGS) $(ENTRY)'

dist: check ## build release archives and packages into ./dist
	@VERSION=$(VERSION) .ci/dist

cross: check ## compile for the other platforms
	GOOS=linux GOARCH=arm64 $(GO) build -o /dev/null ./...
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cmd/gitopsctl
	GOOS=windows GOARCH=amd64 $(GO) build -o /dev/null ./cmd/gitopsctl

site: ## build the manual as a site with a search into ./site; needs Node.js
	@.ci/site

pictures: check deps ## renew the pictures in docs/images; needs root
	@.ci/peers $(GO) test -tags acceptance -count=1 ./fixtures/acceptance -run ManualPictures -update-manual

clean: ## remove what make built
	rm -rf bin dist site cover.out

##@ Test

unit: check ## run the quick tests; needs no root and installs nothing
	@GO=$(GO) GOGC=400 .ci/test -short -timeout 5m $(at-once) $(TESTFLAGS) \
		$$($(GO) list ./... | grep -v -E '$(whole)|/$(sim)$$')

test: check ## run the package tests and, as root, one real deployment
	@.ci/deps --optional
	@GO=$(GO) GOGC=400 .ci/test -timeout 9m $(at-once) $(TESTFLAGS) \
		$$($(GO) list ./... | grep -v -E -e '$(whole)' $(patsubst %,-e '/gitopsd/%$$',$(sim) $(as-root) $(EXCEPT))) \
		+ $(call test-dirs,-short,$(as-root)) \
		+ -count=1 -run '$(deployment)' $(TESTFLAGS) ./fixtures/lab

sim: check ## run SIM_SEEDS seeds of the simulation
	@GO=$(GO) SIM_SEEDS=$(SIM_SEEDS) .ci/test -count=1 -timeout 30m $(TESTFLAGS) ./$(sim)/...

race: race-check ## run the race detector on the packages that have concurrency
	@.ci/race $(TESTFLAGS)

race-all: race-check ## run the race detector on the other packages too
	@.ci/race --all $(TESTFLAGS)

cover: check ## write cover.out and print the coverage of each package
	$(GO) test -vet=off -short -timeout 9m -coverprofile=cover.out $(TESTFLAGS) ./...
	$(GO) tool cover -func=cover.out | tail -n 1

##@ Check a change

ci: ## run all checks that a change must pass
	@.ci/run

release-check: check ## run every test on this commit, or only STAGES; continues an interrupted run; needs root and hours
	@.ci/lock --exclusive .ci/release-check $(STAGES)

lint: check ## check formatting, vet and lint, and the GitHub workflows
	@.ci/lint

fmt: check ## format all Go files
	gofmt -w $(folders)

compat: check ## compare the recommended Go packages and the released names with the last release
	@.ci/compat

vuln: check ## check both modules for known vulnerabilities; needs the online database
	@govulncheck=$$(.ci/tool golang.org/x/vuln/cmd/govulncheck v1.11.0) || exit; failed=0; \
	"$$govulncheck" ./cmd/... || failed=1; \
	(cd cmd/gitops-render && "$$govulncheck" ./...) || failed=1; \
	exit $$failed

##@ Test on real nodes

lab: check deps ## run the tests of containers and networks, and the core of the lab; needs root
	@.ci/deps --optional
	@GO=$(GO) .ci/test $(call test-dirs,-count=1 -timeout 15m,$(as-root)) \
		+ -count=1 -timeout 15m -run '$(lab-core)' -skip '$(deployment)' $(TESTFLAGS) ./fixtures/lab

acceptance: check deps ## test with third-party programs and run the long lab scenarios, or one GROUP; needs root
	@GO=$(GO) GROUP='$(GROUP)' LAB_CORE='$(lab-core)' .ci/acceptance $(TESTFLAGS)

groups: ## list the groups of acceptance tests
	@GROUP='$(GROUP)' LAB_CORE='$(lab-core)' .ci/acceptance --list

current: check deps ## run the core of the lab, the host tests and adoption with containerd 2 and a current Docker
	@GO=$(GO) .ci/peers .ci/current .ci/test -tags acceptance -count=1 -p 1 -timeout 30m \
		-run '$(lab-core)|Host|Adopt' $(TESTFLAGS) ./fixtures/acceptance ./fixtures/conform/engine ./fixtures/lab
	@GO=$(GO) .ci/current .ci/test -count=1 $(TESTFLAGS) ./cluster/runtime/containerd

kubernetes: check deps ## run the conformance cases on real Kubernetes too; needs root and micromamba
	@GO=$(GO) GITOPSD_KUBERNETES=1 .ci/peers .ci/test -tags acceptance -count=1 -timeout 30m $(TESTFLAGS) ./fixtures/conform/kubernetes

vm: check ## test the demo, the package and a reboot in Debian 12 and 13 and on arm64, under qemu
	@.ci/vm
	@.ci/vm-arm64

##@ Run long searches and benchmarks

soak: check ## run 5000 simulation seeds, random property tests, strict index and concern tests, soak-data, histories, then each fuzz target for FUZZTIME
	SIM_DATA=2000 SIM_CONCERNS=1000 SIM_LASTING=2000 SIM_RELEASES=2000 $(MAKE) sim SIM_SEEDS=5000 TESTFLAGS='-timeout 3h'
	RAPID_SEED=0 RAPID_CHECKS=2000 $(MAKE) unit TESTFLAGS='-count=1 -timeout 3h'
	GO=$(GO) INDEX_SOAK=1 .ci/test -count=1 -timeout 3h ./reconcile/decide
	CONCERN_SOAK=10m $(MAKE) acceptance TESTFLAGS='-run Concern -parallel 1'
	$(MAKE) soak-data histories
	git grep -o '^func Fuzz[A-Za-z0-9]*' -- '*_test.go' | while IFS=': ' read -r file _ name; do \
		$(GO) test -run '^$$' -fuzz "^$$name$$" -fuzztime $(FUZZTIME) "./$${file%/*}" || exit; \
	done

soak-data: ## run PostgreSQL on three nodes through 30 operations and faults for each of DATA_SEEDS; needs root
	DATA_SEEDS='$(DATA_SEEDS)' $(MAKE) acceptance GROUP=soak TESTFLAGS='-parallel 3 $(TESTFLAGS)'

histories: ## try new seeds of generated commit histories on real nodes for HISTORY_TIME; needs root
	$(MAKE) acceptance GROUP=histories HISTORY_TIME=$(or $(HISTORY_TIME),30m) TESTFLAGS='-run Generated -timeout 0 -v $(TESTFLAGS)'

bench: check deps ## measure speed and memory against their targets
	.ci/lock --exclusive .ci/peers $(GO) run ./fixtures/bench $(BENCHFLAGS)
