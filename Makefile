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

# Third-party test programs and images are kept here, so that a new clone builds none of them.
export TROUPE_TEST_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/troupe

# The compiler and the linker run about a sixth faster with less garbage collection.
GO := GOGC=400 go
# "go tool" ignores the build flags in GOFLAGS, and would compile the standard library again.
TOOL := $(GO) run -modfile=tools/go.mod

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

.PHONY: all help build deb dist nfpm up demo down lab docs generate clean clean-cache
.PHONY: slowest format portable vet staticcheck actionlint vulncheck

all: build

include test/suites/targets.mk test/suites/needs.mk

EVERYDAY := build demo up down lab unit test check gate docs

# $(call describe,NAMES,FILES) prints the description of each target whose name matches one of the patterns NAMES.
describe = for name in $(1); do sed -nE "s/^($$name):.*\#\# (.*)/\1\t\2/p" $(2); done | awk -F'\t' '{printf "  make %-19s %s\n", $$1, $$2}'

help: ## list the targets
	@echo 'Everyday targets:'; $(call describe,$(EVERYDAY),$(MAKEFILE_LIST))
	@printf '\nOther parts of the gate:\n'; $(call describe,$(filter-out $(EVERYDAY),$(GATE_SUITES)),$(MAKEFILE_LIST))
	@printf '\nLong suites:\n'; $(call describe,$(LONG_SUITES),$(MAKEFILE_LIST))
	@printf '\nReleases, tools and test programs:\n'; $(call describe,'[a-z0-9-]+',Makefile test/suites/needs.mk) | grep -v $(EVERYDAY:%=-e '^  make % ')
	@printf '\nFOCUS and RUN are regular expressions. RUN selects Go tests, and TESTFLAGS adds flags of "go test".\n'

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

.PHONY: up-prerequisites demo-prerequisites demo-programs demo-images demo-run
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

demo: demo-prerequisites demo-programs demo-images demo-run build ## start the agent, deploy examples/guestbook and show a supervised restart

# The first demo does not wait for the programs that it does not use. The agent looks for them when it needs them,
# which is at its start if UP turns WireGuard on.
demo-programs:
	@deploy/build $(if $(UP)$(wildcard bin/troupe-backup),,$(filter-out troupe-backup troupe-wireguard,$(PROGRAMS)))

demo-run:
	@KUBECONFIG= TROUPE_CREDENTIAL= bin/troupe up --detach $(UP)
	@deploy/demo
	@[ -e bin/troupe-backup ] || echo 'The demo is ready. Building the programs for backups and WireGuard, which it does not use; after an interruption, "make build" finishes them.'

demo-images:
	@$(GO) run ./test/lab/images example-redis example-guestbook

down: build ## stop the agent and its pods; PURGE=1 also deletes everything that they created
	@bin/troupe down $(if $(PURGE),--purge)

# In these regular expressions, "$" is an anchor and not the start of a make variable.
override FOCUS := $(value FOCUS)
override RUN := $(value RUN)
export FOCUS RUN

# test/suites/table.go declares the suites, and CONTRIBUTING.md describes them. Make passes its variables to
# the runner in the environment. "go run" would exit on Ctrl-C before the tests have cleaned up.
.PHONY: $(GATE_SUITES) $(LONG_SUITES)
$(GATE_SUITES) $(LONG_SUITES):
	@go build -buildvcs=false -o .cache/suites ./test/suites
	@.cache/suites $@

# A directory of published manifests, which are not part of this repository; see test/results/manifests.md.
override PUBLISHED_MANIFESTS := $(abspath $(PUBLISHED_MANIFESTS))
export PUBLISHED_MANIFESTS

slowest: ## list the slowest tests of the last runs
	@cat .cache/results/*.json | grep -v '"Test":"[^"]*/' | $(TOOL) gotest.tools/gotestsum tool slowest --num 20

# The parts of "make check".

format:
	@files=$$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$' | xargs env $(TOOL) mvdan.cc/gofumpt -l); \
	if [ -n "$$files" ]; then echo "not formatted (go tool -modfile=tools/go.mod gofumpt -w FILE):"; echo "$$files"; exit 1; fi

# Compiles the CLI's macOS files against this host's libraries, which takes seconds instead of
# a cross-compilation. It finds a file that lacks "//go:build linux".
portable:
	@for dir in internal/agentdirs cmd/troupe cmd/troupe/internal/*; do \
		(cd $$dir && $(GO) list -export $$(GOOS=darwin go list -f '{{join .GoFiles " "}}') >/dev/null); \
	done

ALL_TAGS := integration,kernel,long,published,dist

vet: portable
	@$(GO) vet -tags $(ALL_TAGS) ./...

staticcheck:
	@$(TOOL) honnef.co/go/tools/cmd/staticcheck -tags $(ALL_TAGS) ./...

actionlint:
	@$(TOOL) github.com/rhysd/actionlint/cmd/actionlint .github/workflows/*.yml

vulncheck: ## look up the programs' dependencies in the Go vulnerability database (needs the internet)
	$(call install,jq:jq)
	@test/suites/vulncheck

lab: build images consul ## start a local three-node cluster with a shell for each node; Ctrl-C stops it
	$(call install,$(TEST_NEEDS))
	@go run ./test/lab/play

docs: ## regenerate the generated pages in docs/ and the OpenAPI description
	@$(GO) test -vet=off -count=1 ./agent/builtin ./api ./api/catalog ./apiserver ./agent/config ./cmd/troupe ./test/lab/reachability ./test/long/hangs ./test/suites -run 'Docs|PodSpec|Manifests|OpenAPI|Schema' -args -update

generate: ## regenerate the Go code from messages/*.proto
	$(call install,protoc:protobuf-compiler protoc:libprotobuf-dev)
	@mkdir -p .cache/tools
	@go build -modfile=tools/go.mod -o .cache/tools/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	@PATH=$(CURDIR)/.cache/tools:$$PATH protoc -I messages --go_out=messages --go_opt=paths=source_relative --go-grpc_out=messages --go-grpc_opt=paths=source_relative messages/*.proto $(wildcard messages/*/*.proto)

clean: ## remove build output
	@rm -rf bin dist .cache

clean-cache: clean ## also remove the cached third-party programs and images
	@rm -rf --one-file-system $(addprefix '$(TROUPE_TEST_CACHE)'/,programs images debs kernel)
