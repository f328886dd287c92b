# What people do with this repository; "make help" lists it.
#
# Everything works on a fresh Debian with Go and root: missing packages are
# installed by apt-get.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := all

# One configuration for binaries, tests and checks, so that everything is compiled
# once. The race detector alone needs another.
export CGO_ENABLED := 0
export GOFLAGS := -trimpath -ldflags=-w

PROGRAMS := trouped troupe-keeper troupe-backup containerd-shim-troupe-v2 troupe
UP ?=
PURGE ?=
SEEDS ?= 2000

# A folder of published manifests, which are not ours to keep here. Tests try them
# too where it is, and make says so where it is not.
override PUBLISHED_MANIFESTS := $(abspath $(or $(PUBLISHED_MANIFESTS),../shared/manifests))
export PUBLISHED_MANIFESTS
published = @[ -d "$$PUBLISHED_MANIFESTS" ] || echo "published manifests are not tried: no folder $$PUBLISHED_MANIFESTS; PUBLISHED_MANIFESTS names another"

# command:package pairs, and those whose command is not there.
RUN_NEEDS  := containerd:containerd runc:runc nft:nftables ip:iproute2 mkfs.ext4:e2fsprogs
TEST_NEEDS := $(RUN_NEEDS) busybox:busybox-static gcc:gcc nsenter:util-linux unshare:util-linux dig:bind9-dnsutils musl-gcc:musl-tools chromium:chromium \
	iptables:iptables ufw:ufw firewall-cmd:firewalld dbus-daemon:dbus systemctl:systemd
missing = $(sort $(foreach n,$(1),$(if $(shell command -v $(firstword $(subst :, ,$(n)))),,$(lastword $(subst :, ,$(n))))))

# Installs the packages of the commands that are missing. Of firewalld the tests
# need the program alone: as a service it would close the machine.
define install
@set -- $(call missing,$(1)); \
if [ $$# -gt 0 ]; then \
	if [ "$$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then \
		echo "missing: $$*: install them, or call make as root on Debian" >&2; exit 1; \
	fi; \
	echo "installing $$*"; \
	if [[ " $$* " == *" firewalld "* && -d /run/systemd/system ]]; then systemctl --quiet mask firewalld; fi; \
	apt-get -qq update >/dev/null || true; \
	DEBIAN_FRONTEND=noninteractive apt-get -qq -y install --no-install-recommends "$$@" >/dev/null; \
fi
endef

.PHONY: all help build deb up demo down check test units containers e2e images consul alerts clients conformance specs storage kernel conformance-suite programs lab bench sim docs generate clean

all: test ## check everything and run every test (the default)

help: ## list what make does
	@sed -nE 's/^([a-z0-9]+):.*## (.*)/\1\t\2/p' $(MAKEFILE_LIST) | while IFS=$$'\t' read -r name what; do printf '  make %-10s %s\n' "$$name" "$$what"; done

build: ## build bin/troupe, the agent bin/trouped, and the programs that it needs beside it
	@go build -ldflags '-s -w' -o bin/ $(PROGRAMS:%=./cmd/%)

deb: build ## build a Debian package into bin (VERSION=1.2.3; else that of git)
	@deploy/deb/build

up: build ## start the agent in the background and wait until the node is Ready (UP='--name n1 …' for more flags)
	$(call install,$(RUN_NEEDS))
	@bin/troupe up --detach $(UP)
	@printf '%s\n' '' 'Now try:' \
		'  make images                                  # images without a registry' \
		'  bin/troupe image load bin/images/nginx.tar' \
		'  bin/troupe apply -f examples/nginx/nginx.yaml' \
		'  bin/troupe get pods -o wide -w' \
		'  bin/troupe actors'

demo: up images ## the guestbook, from nothing: examples/guestbook on this machine
	@for image in redis guestbook; do bin/troupe image load bin/images/$$image.tar; done
	@bin/troupe apply -k examples/guestbook
	@for name in book-leader book-followers guestbook; do bin/troupe rollout status deployment $$name --timeout=2m; done
	@echo "The guestbook is at http://$$(bin/troupe get service guestbook -o jsonpath='{.spec.clusterIP}')/"

down: build ## stop the agent and its pods; PURGE=1 also removes everything that they left
	@bin/troupe down $(if $(PURGE),--purge)

check: ## go vet, staticcheck, gofumpt
	$(call install,$(TEST_NEEDS))
	@go vet -tags kernel ./...
	@go tool -modfile=tools/go.mod staticcheck -tags kernel ./...
	@badly=$$(git ls-files -co --exclude-standard '*.go' | grep -v '\.pb\.go$$' | xargs go tool -modfile=tools/go.mod gofumpt -l); \
	if [ -n "$$badly" ]; then echo "not formatted (go tool -modfile=tools/go.mod gofumpt -w FILE):"; echo "$$badly"; exit 1; fi

# "make check" has vetted everything: no test does it again (NOVET), which the race
# detector's configuration would take all dependencies for.
#
# Tests on real containers mostly wait. Those that call t.Parallel run three at a time,
# however few cores there are, and the unit tests run beside them all.
NOVET := -vet=off
E2E   := go test -count=1 -timeout 70m -parallel 3

test: check build images consul alerts clients conformance-suite ## every test there is: check, unit tests with -race, simulation, real containers and Consul
	$(published)
	@mkdir -p .cache
	@$(MAKE) --no-print-directory -j2 units containers 2>&1 | tee .cache/test.log || \
	{ echo "What has failed; all of it is in .cache/test.log:"; grep -A4 -E '^ *--- FAIL|^panic:' .cache/test.log | cut -c1-400; exit 1; }

# Two run without the race detector, because libraries race in their own code:
# test/member drives protoactor's cluster (its member list), raftlog several of
# raft (a peer's address changes under its replication).
units:
	@go list ./... | grep -v -e /test/e2e -e '/test/member$$' -e '/raftlog$$' | CGO_ENABLED=1 xargs nice -n 5 go test $(NOVET) -race -timeout 40m
	@go test $(NOVET) -count=1 -timeout 30m ./test/member ./cluster/journal/raftlog
	@go test $(NOVET) -count=1 -timeout 30m ./test/sim -args -seeds=$(SEEDS)

containers:
	@$(E2E) $(NOVET) ./test/e2e/...
	@go run ./test/conformance -quick

e2e: build images alerts clients ## only the tests on real containers (RUN=name for one of them)
	$(published)
	$(call install,$(TEST_NEEDS))
	@$(E2E) ./test/e2e/... $(if $(RUN),-run '$(RUN)' -v)

images: ## build the images of tests and examples into bin/images
	@apt-cache show nginx >/dev/null 2>&1 || apt-get -qq update >/dev/null || true # a fresh machine knows no packages
	@go run ./test/images

# One on the PATH is used instead. The first build takes minutes; Go keeps what it compiled.
consul: $(if $(shell command -v consul),,bin/consul) ## build bin/consul, the Consul server for tests and labs, if there is none on the PATH

bin/consul: test/consul/go.mod test/consul/go.sum
	@echo "building Consul (minutes, the first time)"
	@cd test/consul && go build -ldflags '-s -w' -o $(CURDIR)/$@ github.com/hashicorp/consul

alerts: bin/alerts ## build bin/alerts, which reads a cluster in a test as a Prometheus server does

bin/alerts: test/alerts/main.go test/alerts/go.mod test/alerts/go.sum
	@echo "building Prometheus' parts (minutes, the first time)"
	@cd test/alerts && go build -ldflags '-s -w' -o $(CURDIR)/$@ .

CLIENTS := helm3:helm.sh/helm/v3/cmd/helm helm4:helm.sh/helm/v4/cmd/helm k9s:github.com/derailed/k9s operator:./operator
clients: $(foreach c,$(CLIENTS),bin/clients/$(firstword $(subst :, ,$(c)))) ## build clients of others into bin/clients, for tests: Helm 3 and 4, k9s, an operator

bin/clients/operator: $(wildcard test/clients/operator/*.go)
bin/clients/%: test/clients/go.mod test/clients/go.sum
	@echo "building $* (minutes, the first time)"
	@cd test/clients && go build -ldflags '-s -w' -o $(CURDIR)/$@ $(patsubst $*:%,%,$(filter $*:%,$(CLIENTS)))

# Kubernetes' own tests; the first build takes a quarter of an hour.
CONFORMANCE := test/conformance/suite
FOCUS ?=
LABELS ?= Conformance
conformance: build images consul conformance-suite ## run Kubernetes' own conformance tests (FOCUS=pattern for some; LABELS='…' for others), and write docs/conformance.md
	$(call install,$(TEST_NEEDS))
	@go run ./test/conformance -others 1 -labels '$(LABELS)' -focus '$(FOCUS)' -page docs/conformance.md

specs: build images consul conformance-suite ## run Kubernetes' tests beyond conformance (FOCUS=pattern for some), and write docs/specs.md
	$(call install,$(TEST_NEEDS))
	@go run ./test/conformance -more -focus '$(FOCUS)' -page docs/specs.md

storage: build images consul conformance-suite ## run Kubernetes' tests of storage (CSI=folder with the programs of the hostpath driver), and write docs/storagespecs.md
	$(call install,$(TEST_NEEDS))
	@go run ./test/images -csi '$(or $(CSI),$(error name by CSI= a folder with the programs that test/images/csi.go lists))' >/dev/null
	@go run ./test/conformance -storage $(if $(FOCUS),-focus '$(FOCUS)') -page docs/storagespecs.md

kernel: build images ## run the tests that need NFS, iSCSI, SCTP, project quotas or cgroup v2, on Debian's kernel in an emulated machine
	$(call install,mmdebstrap:mmdebstrap qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs)
	@test/kernel/run

conformance-suite: images bin/conformance/e2e.test
	@go run ./test/images -conformance bin/conformance >/dev/null

bin/conformance/e2e.test: $(CONFORMANCE)/go.mod $(CONFORMANCE)/go.sum $(CONFORMANCE)/suite_test.go
	@echo "building Kubernetes' tests (a quarter of an hour, the first time)"
	@mkdir -p $(@D)
	@cd $(CONFORMANCE) && version=$$(go list -m -f '{{.Version}}' k8s.io/kubernetes) && \
	flags="-s -w -X k8s.io/component-base/version.gitVersion=$$version" && \
	go build -ldflags "$$flags" -o $(CURDIR)/$(@D)/ tool && \
	install -m 644 "$$(go list -m -f '{{.Dir}}' k8s.io/kubernetes)"/test/images/agnhost/porter/localhost.* $(CURDIR)/$(@D) && \
	go test -c -vet=off -ldflags "$$flags" -o $(CURDIR)/$@ .

programs: build images consul bin/clients/helm3 bin/programs/.current bin/programs/.certmanager ## install well-known programs of others and see them work (FOCUS=pattern for some)
	$(call install,$(TEST_NEEDS))
	@go run ./test/images -programs bin/programs >/dev/null
	@go run ./test/programs -focus '$(FOCUS)'

# The tags are Prometheus' own: it finds targets in Kubernetes, and in no cloud.
bin/programs/.%: test/programs/%/go.mod test/programs/%/go.sum
	@echo "building the programs of $(<D) (minutes, the first time)"
	@cd $(<D) && go build -tags remove_all_sd,enable_kubernetes_sd -ldflags '-s -w' -o $(CURDIR)/$(@D)/ tool
	@touch $@

lab: build images consul ## three machines that are one cluster, to play with, and a shell on each; Ctrl-C ends it
	$(call install,$(TEST_NEEDS))
	@go run ./test/lab/play

bench: build images consul ## print the figures, each beside its limit: raw containerd, rsync, Kubernetes (built the first time), …
	$(call install,$(TEST_NEEDS) rsync:rsync openssl:openssl)
	@go run ./test/bench
	@go test ./netproxy/nft -run '^$$' -bench . -benchtime 2s
	@go test ./cluster/feed -run '^$$' -bench FanOut
	@go test ./test/member -run '^$$' -bench . -benchtime 20x
	@go test ./actors/control/scheduler -run '^$$' -bench . -benchtime 5x

sim: ## simulate machines with faults: SEED=n one seed with its trace, SEEDS=n that many
	@go test -count=1 ./test/sim -args $(if $(SEED),-seed=$(SEED),-seeds=$(SEEDS))

docs: ## write the generated pages of docs/ and the API's own description anew
	@go test -count=1 ./actors ./api ./apiserver ./cmd/internal/config -run 'Docs|PodSpec|Manifests|OpenAPI|Schema' -args -update

generate: ## write the generated code anew from messages/*.proto
	$(call install,protoc:protobuf-compiler protoc:libprotobuf-dev)
	@mkdir -p .cache/tools
	@go build -modfile=tools/go.mod -o .cache/tools/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	@PATH=$(CURDIR)/.cache/tools:$$PATH protoc -I messages --go_out=messages --go_opt=paths=source_relative --go-grpc_out=messages --go-grpc_opt=paths=source_relative messages/*.proto

clean: ## remove what was built
	@rm -rf bin .cache
