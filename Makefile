# "make help" lists the targets.
#
# A bare "make" only builds. The other targets work on a fresh Debian with Go and root: they
# install missing packages with apt-get.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := all
# Prerequisites run in their order. The go command uses all cores by itself.
.NOTPARALLEL:

# On Debian, "su" and "sudo env PATH=$PATH" give root a PATH without these directories.
export PATH := $(PATH):/usr/sbin:/sbin

# One configuration for binaries, tests and checks, so that everything is compiled
# once, and without debug information. The race detector alone needs another.
export CGO_ENABLED := 0
export GOFLAGS := -trimpath -ldflags=-w -gcflags=all=-dwarf=false

PROGRAMS := $(shell cat deploy/programs.txt)
UP ?=
PURGE ?=
SEEDS ?= 200

# Third-party test programs and images are kept here, so that a new clone builds none of them.
export TROUPE_TEST_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/troupe

# The compiler and the linker run about a sixth faster with less garbage collection.
GO   := GOGC=400 go
TOOL := $(GO) tool -modfile=tools/go.mod

# command:package pairs, and those whose command is not there.
RUN_NEEDS  := containerd:containerd runc:runc nft:nftables ip:iproute2 mkfs.ext4:e2fsprogs
TEST_NEEDS := $(RUN_NEEDS) busybox:busybox-static gcc:gcc nsenter:util-linux unshare:util-linux dig:bind9-dnsutils musl-gcc:musl-tools chromium:chromium certutil:libnss3-tools curl:curl wget:wget minisign:minisign jq:jq sqlite3:sqlite3 \
	iptables:iptables ufw:ufw dbus-daemon:dbus systemctl:systemd ps:procps mkfs.btrfs:btrfs-progs mkfs.xfs:xfsprogs /usr/lib/cni/bridge:containernetworking-plugins
found   = $(if $(filter /%,$(1)),$(wildcard $(1)),$(shell PATH="$$PATH:/usr/sbin:/sbin"; command -v $(1)))
missing = $(sort $(foreach n,$(1),$(if $(call found,$(firstword $(subst :, ,$(n)))),,$(lastword $(subst :, ,$(n))))))

# Installs the packages of the commands that are missing. A file's path can stand for a command.
define install
@set -- $(call missing,$(1)); \
if [ $$# -gt 0 ]; then \
	if [ "$$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then \
		echo "missing: $$*: install them, or run make as root on Debian" >&2; exit 1; \
	fi; \
	echo "installing $$*"; \
	apt-get -qq update >/dev/null || true; \
	DEBIAN_FRONTEND=noninteractive apt-get -qq -y install --no-install-recommends "$$@" >/dev/null; \
fi
endef

.PHONY: all help build deb dist dist-check nfpm up demo down lab docs generate clean clean-cache
.PHONY: unit test gate slowest format portable vet check vulncheck flakes-recent race integration sim sim-short e2e-core e2e-quick e2e-consul
.PHONY: test-packages test-programs firewalld nginx images consul pebble oauth2-proxy previous legacy previous-kubernetes earliest operator kubectl alerts clients node-image conformance-suite flannel helm cilium

all: build

EVERYDAY := build demo up down lab unit test check gate docs

# $(call describe,NAMES,FILES) prints the description of each target whose name matches the pattern NAMES.
describe = sed -nE "s/^($(1)):.*\#\# (.*)/\1\t\2/p" $(2) | awk -F'\t' '{printf "  make %-18s %s\n", $$1, $$2}'

help: ## list the targets
	@echo 'Everyday targets:'; for name in $(EVERYDAY); do $(call describe,$$name,Makefile); done
	@printf '\nReleases, parts of the gate and test programs:\n'; $(call describe,[a-z0-9-]+,Makefile) | grep -v $(EVERYDAY:%=-e '^  make % ')
	@printf '\nLong suites:\n'; $(call describe,[a-z0-9-]+,test/suites.mk)

build: ## build bin/troupe, the agent bin/trouped, and its helper programs
	@deploy/prerequisites build
	@deploy/build

deb: nfpm ## build a Debian package into bin (VERSION=1.2.3 overrides the version from git)
	@GOGC=400 TARGETS=linux/$$(go env GOARCH) FORMATS=deb deploy/release bin

dist: $(if $(filter deb rpm,$(or $(FORMATS),deb)),nfpm) ## build a release into dist: archives, packages, container images, SBOMs, checksums and install.sh (TARGETS=… and FORMATS=… select parts)
	$(call install,$(if $(filter windows/%,$(or $(TARGETS),$(FROM),windows/)),zip:zip))
	@rm -rf dist
	@GOGC=400 deploy/release dist

nfpm:
	@test/cached deploy/nfpm bin '$(BUILD) -o "$$OUT/" tool'

.PHONY: up-prerequisites demo-prerequisites demo-images
up-prerequisites demo-prerequisites:
	@deploy/prerequisites $(@:-prerequisites=)

up: up-prerequisites build ## start the agent in the background and wait until the node is Ready (UP='--name n1 …' adds flags)
	@bin/troupe up --detach $(UP)
	@printf '%s\n' '' 'Now try:' \
		'  make images                                  # build example images locally' \
		'  bin/troupe image load bin/images/example-nginx.tar' \
		'  bin/troupe apply -f examples/nginx/nginx.yaml' \
		'  bin/troupe get pods -o wide -w' \
		'  bin/troupe actors'

demo: demo-prerequisites build demo-images ## start the agent, deploy examples/guestbook and show a supervised restart
	@KUBECONFIG= TROUPE_CREDENTIAL= bin/troupe up --detach $(UP)
	@deploy/demo

demo-images:
	@$(GO) run ./test/images example-redis example-guestbook

down: build ## stop the agent and its pods; PURGE=1 also deletes everything that they created
	@bin/troupe down $(if $(PURGE),--purge)

# The test commands. CONTRIBUTING.md describes them.

# The parts run one after another, because compilers would delay the timers of real clusters.
test: test-packages ## unit tests, a short simulation, and the end-to-end tests in test/e2e/core.txt
	@test/parts test build:420:30 unit:420:190 sim-short:30:30 e2e-core:210:110

gate: ## what CI runs: test, check, flakes-recent, sim, integration, e2e-quick, race and e2e-consul
	@.ci/run

# $(call gotest,NAME) is "go test" with a summary of failures and skips. It records each
# test's duration in RESULTS. "make check" runs vet. test/isolate unsets GOGC, so real agents run with the default.
RESULTS  := .cache/results
UNCACHED := $(if $(findstring -count,$(TESTFLAGS)),,-count=1)
gotest = mkdir -p $(RESULTS) && $(TOOL) gotestsum --format pkgname --format-hide-empty-pkg --jsonfile $(RESULTS)/$(1).json -- \
	-vet=off -timeout 30m $(if $(RUN),-run '$(RUN)') $(TESTFLAGS)

# $(call roottest,NAME,TAG) runs privileged tests, with a further build tag. They are never cached,
# because Go's test cache cannot see the kernel or installed programs.
ISOLATED := -exec "'$(CURDIR)/test/isolate'"
roottest = $(call gotest,$(1)) -tags integration,$(2) $(UNCACHED) $(ISOLATED)

slowest: ## list the slowest tests of the last runs
	@cat $(RESULTS)/*.json | grep -v '"Test":"[^"]*/' | $(TOOL) gotestsum tool slowest --num 20

# The parts of the gate.

format:
	@files=$$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$' | xargs env $(TOOL) gofumpt -l); \
	if [ -n "$$files" ]; then echo "not formatted (go tool -modfile=tools/go.mod gofumpt -w FILE):"; echo "$$files"; exit 1; fi

# Compiles the CLI's macOS files against this host's libraries, which takes seconds instead of
# a cross-compilation. It finds a file that lacks "//go:build linux".
portable:
	@for dir in internal/agentdirs cmd/troupe cmd/troupe/internal/*; do \
		(cd $$dir && $(GO) list -export $$(GOOS=darwin go list -f '{{join .GoFiles " "}}') >/dev/null); \
	done

vet: portable
	@$(GO) vet -tags integration,kernel,long,published,dist ./...

check: format vet ## gofumpt, go vet, staticcheck and actionlint
	@$(TOOL) staticcheck -tags integration,kernel,long,published,dist ./...
	@$(TOOL) actionlint .github/workflows/*.yml

vulncheck: ## look up the programs' dependencies in the Go vulnerability database (needs the internet)
	@$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./cmd/...

test-packages:
	@[ "$$(id -u)" = 0 ] || { echo 'these tests start containers: run them as root, or run "make unit"' >&2; exit 1; }
	$(call install,$(TEST_NEEDS))

test-programs: images pebble operator kubectl firewalld

PACKAGES = $(patsubst github.com/troupe-sh/troupe/%,./%,$(shell go list ./...))
MEMBER  := ./test/member

# $(call matching,FILES,PATTERN) is the files whose name matches FILES and whose text matches PATTERN.
matching = $(sort $(shell grep -rlE --include='$(1)' --exclude-dir={.git,.cache,bin,dist} '$(2)' .))
# $(call tagged,CONSTRAINT) is the test files whose build constraint starts with CONSTRAINT.
tagged = $(call matching,*_test.go,^//go:build $(1))
dirs   = $(sort $(patsubst %/,%,$(dir $(1))))
# $(call only,FILES) is the flag that selects the tests of FILES, unless RUN selects some.
only = $(if $(RUN),,-run "^($$(grep -ohP '^func \K(Test|Fuzz|Example)\w*' $(1) | paste -sd'|'))$$")

# These packages wait for real timeouts. They start first, so that the others compile meanwhile.
SLOWEST := ./cluster/journal/raftlog ./apiserver ./test/sdk
# For the same reason, at least four tests of a package run at a time.
PARALLEL = $(shell cores=$$(getconf _NPROCESSORS_ONLN); echo $$((cores > 4 ? cores : 4)))

unit: ## unit tests and architecture rules; needs no root
	@$(call gotest,unit) -p 4 -parallel $(PARALLEL) $(SLOWEST) $(filter-out ./test/sim $(SLOWEST),$(PACKAGES))

flakes-recent: ## repeat the most recently changed unit tests, shuffled and uncached, for at most five minutes
	@$(GO) run ./test/flakes -recent 5m ./...

# "make unit" runs the other tests of these packages. The slowest package starts first.
PRIVILEGED = $(filter-out ./test/e2e/% ./test/gatewayapi/% ./test/twin/% ./test/apitwin/% ./test/diagnosis/% ./test/composediff/% $(MEMBER)/%,$(call tagged,integration))
PRIVILEGED_PACKAGES = $(if $(PKG),./$(PKG),./runtime/ctrd $(filter-out ./runtime/ctrd,$(call dirs,$(PRIVILEGED))))
integration: test-packages build pebble firewalld nginx ## privileged tests of single packages: nftables, cgroups, containerd, a browser (PKG=netproxy/nft selects one)
	@$(call roottest,integration) -p 4 $(call only,$(PRIVILEGED)) $(PRIVILEGED_PACKAGES)

# A race-enabled process sleeps for a second when it exits, and tests start many.
RACE := export CGO_ENABLED=1 GORACE=atexit_sleep_ms=0;
# With cgo, kustomize's Go plugins would need the slow external linker. Troupe's programs cannot load them.
NO_PLUGINS := kustomize_disable_go_plugin_support
# The race detector reports races inside hashicorp/raft. "make soak" runs the simulation with it.
NO_RACE := ./cluster/journal/raftlog ./test/sim
# The packages that start goroutines or synchronize them, and the SDK's tests. Actors do neither.
CONCURRENT = ./test/sdk $(call dirs,$(filter-out %_test.go %.pb.go ./test/% ./examples/%,$(call matching,*.go,^\s+go \w|"sync(/atomic)?"|/errgroup")))
# Tests that repeat the code paths of other tests with many inputs, which is slow with the race detector.
# "make unit" runs them without it, and "make race-all" with it.
REPETITIVE := TestTheNodeConvergesAfterRandomFaults TestTheAnswersAreThoseOfKubernetes TestSnapshotRoundTrip \
	TestADamagedSnapshotIsFound TestFaultsBySeed TestPastMatchesEarlierStates TestUpdatesAddUpToTheWholeTable \
	TestCostGrowsNoFasterThanInput TestPagesShowAnyText TestPagesDoNotDependOnAnotherNamespace TestNamespaceLimit \
	TestStateBackupsRotatePerCluster TestANamespaceLeavesOthersAShareOfADomain \
	TestRandomObjectsOfEveryKindMatchKubernetesEncoding TestIncrementalDecisionsEqualFullOnes

race: ## unit tests with the race detector, for the packages that share memory between goroutines
	$(call install,gcc:gcc)
	@$(RACE) $(call gotest,race) -race -tags $(NO_PLUGINS) -p 3 -skip "^($$(echo $(REPETITIVE) | tr ' ' '|'))$$" \
		$(filter-out $(NO_RACE),$(SLOWEST) $(filter-out $(SLOWEST),$(filter $(CONCURRENT),$(PACKAGES))))

sim: ## simulate clusters with faults: SEEDS=n seeds starting at FROM=n, or one SEED=n with its trace
	@$(call gotest,sim) $(UNCACHED) ./test/sim -args $(if $(SEED),-seed=$(SEED),-seeds=$(SEEDS) -from=$(or $(FROM),1)) $(if $(POINTS),-points=$(POINTS))

sim-short:
	@$(call gotest,sim-short) ./test/sim -args -seeds=10 -points=10

# End-to-end tests mostly wait, so more of them run at a time than there are cores. Package lab
# limits the number of agents.
E2E_FLAGS := -p 5 -parallel 4
# $(call listed,FILE) selects the tests of a list whose lines start with a package and a test.
listed = -run "^($$(awk '/^[a-z]/ {print $$2}' $(1) | paste -sd'|'))$$" $$(awk '/^[a-z]/ && !seen[$$1]++ {print "./test/e2e/" $$1}' $(1))

e2e-core: test-packages build images kubectl ## the end-to-end tests in test/e2e/core.txt
	@$(call roottest,e2e-core) $(E2E_FLAGS) $(call listed,test/e2e/core.txt)

e2e-quick: test-packages build test-programs ## the end-to-end tests in test/e2e/quick.txt
	@$(call roottest,e2e-quick) $(E2E_FLAGS) $(call listed,test/e2e/quick.txt)

e2e-consul: test-packages build images kubectl consul ## node discovery and a five-node cluster on real Consul
	@$(call roottest,e2e-consul) $(E2E_FLAGS) $(call only,$(MEMBER)/*_test.go test/e2e/cluster/consul_test.go) ./test/e2e/cluster $(MEMBER)

# What the tests run. test/cached builds each program once and links it into bin.

BUILD := $(GO) build -buildvcs=false -ldflags "-s -w"
# With these tags Prometheus discovers targets in Kubernetes and in no cloud.
BUILD_ADDONS := $(BUILD) -tags remove_all_sd,enable_kubernetes_sd -o "$$OUT/" tool

images: ## build the images of tests and examples into bin/images
	@$(GO) run ./test/images

node-image: build ## build the container image of a node for tests, as bin/node-image.tar
	@FROM=bin FORMATS=image COMPRESS=none VERSION=0 TARGETS= deploy/release bin >/dev/null
	@mv bin/troupe-image_0_*.tar bin/node-image.tar

# Without optimization, Consul compiles sooner.
consul: ## build bin/consul for tests and labs, unless consul is on the PATH
	@command -v consul >/dev/null || test/cached test/consul bin '$(BUILD) -gcflags "all=-N -l -dwarf=false" -o "$$OUT/" tool'

# firewalld is unpacked and not installed, because its service would close the host's ports.
PYTHON := /usr/lib/python3/dist-packages
firewalld:
	$(call install,$(PYTHON)/firewall/client.py:python3-firewall $(PYTHON)/nftables/nftables.py:python3-nftables)
	@[ -d bin/firewalld/usr ] || { mkdir -p bin/firewalld && cd bin/firewalld && apt-get -qq -o APT::Sandbox::User=root download firewalld && dpkg -x firewalld_*.deb .; }

# nginx is unpacked and not installed, because its service would take port 80.
nginx:
	@[ -x bin/nginx/usr/sbin/nginx ] || { mkdir -p bin/nginx && cd bin/nginx && apt-get -qq -o APT::Sandbox::User=root download nginx && dpkg -x nginx_*.deb .; }

pebble:
	@test/cached test/pebble bin '$(BUILD) -o "$$OUT/" tool'

oauth2-proxy:
	@test/cached test/oauth2proxy bin '$(BUILD) -o "$$OUT/" tool'

previous: ## build the previous release into bin/previous, for tests of upgrades and downgrades
	@test/cached test/previous bin/previous './build 42a1e7f0'

legacy: ## build a release with the first version of Compose, no systemd watchdog and no RSA keys into bin/legacy
	@test/cached test/previous bin/legacy './build b7960867'

previous-kubernetes: ## build the last release with the previous Kubernetes version into bin/previous-kubernetes
	@test/cached test/previous bin/previous-kubernetes './build 7298beac'

earliest: ## build the earliest version that can share a cluster with this one into bin/earliest
	@test/cached test/previous bin/earliest './build a7c0cfc'

kubectl:
	@command -v kubectl >/dev/null || $(BUILD) -o bin/clients/ k8s.io/kubernetes/cmd/kubectl

operator:
	@test/cached test/clients bin/clients '$(BUILD) -o "$$OUT/" ./operator'

helm:
	@test/cached test/clients bin/clients 'for v in 3 4; do $(BUILD) -o "$$OUT/helm$$v" helm.sh/helm/v$$v/cmd/helm; done'

clients: operator helm ## build Helm 3, Helm 4, k9s and a test operator into bin/clients
	@test/cached test/clients bin/clients '$(BUILD) -o "$$OUT/" github.com/derailed/k9s'

alerts: ## build bin/alerts, which scrapes a cluster and evaluates alerts with Prometheus' own code
	@test/cached test/alerts bin '$(BUILD) -o "$$OUT/" .'

conformance-suite:
	@test/cached test/conformance/suite bin/conformance ./build
	@$(GO) run ./test/images -conformance bin/conformance >/dev/null

flannel:
	@test/cached test/programs/flannel bin/flannel ./build
	@$(GO) run ./test/images -flannel bin/flannel >/dev/null

cilium: $(if $(call found,helm),,helm)
	@test/cached test/kernel/cilium bin/cilium ./build

lab: build images consul ## start a local three-node cluster with a shell for each node; Ctrl-C stops it
	$(call install,$(TEST_NEEDS))
	@go run ./test/lab/play

include test/suites.mk

docs: ## regenerate the generated pages in docs/ and the OpenAPI description
	@$(GO) test -vet=off -count=1 ./actors ./api ./api/catalog ./apiserver ./agent/config ./cmd/troupe ./test/reachability ./test/e2e/hangs -run 'Docs|PodSpec|Manifests|OpenAPI|Schema' -args -update

generate: ## regenerate the Go code from messages/*.proto
	$(call install,protoc:protobuf-compiler protoc:libprotobuf-dev)
	@mkdir -p .cache/tools
	@go build -modfile=tools/go.mod -o .cache/tools/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	@PATH=$(CURDIR)/.cache/tools:$$PATH protoc -I messages --go_out=messages --go_opt=paths=source_relative --go-grpc_out=messages --go-grpc_opt=paths=source_relative messages/*.proto $(wildcard messages/*/*.proto)

clean: ## remove build output
	@rm -rf bin dist .cache

clean-cache: clean ## also remove the cached third-party programs and images
	@rm -rf --one-file-system $(addprefix '$(TROUPE_TEST_CACHE)'/,programs images debs kernel)
