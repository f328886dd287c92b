# The long suites and the benchmarks. The Makefile includes this file.

.PHONY: test-all e2e race-all flakes apidiff bench kubernetes kube-proxy docker-registry stuck-actor client-libraries dra-driver
.PHONY: soak churn stress faults guarantees hangs years backups reachability twin api-twin diagnosis compose registries containerd2 e2e-clients addons programs published gateway-api conformance conformance-quick specs dual-stack storage kernel

# A directory of published manifests, which are not part of this repository; see test/results/manifests.md.
override PUBLISHED_MANIFESTS := $(abspath $(PUBLISHED_MANIFESTS))
export PUBLISHED_MANIFESTS

ALL := gate apidiff e2e race-all flakes soak churn stress faults guarantees hangs years backups reachability twin api-twin diagnosis compose registries containerd2 dist-check e2e-clients $(if $(PUBLISHED_MANIFESTS),published) \
	addons gateway-api conformance specs dual-stack $(if $(CSI),storage) kernel
test-all: ## the gate and every long suite; continues after a failure (RESUME=1 skips what passed, ALL='stress kernel' selects parts)
	@test/parts --keep-going test-all $(ALL) || failed=1; \
	$(if $(PUBLISHED_MANIFESTS),,echo 'NOT RUN: published needs PUBLISHED_MANIFESTS=DIRECTORY; see test/results/manifests.md';) \
	$(if $(CSI),,echo 'NOT RUN: storage needs CSI=DIRECTORY; see test/results/storage.md';) exit $${failed:-0}

# The packages that take longest start first.
E2E_APART := $(addprefix ./test/e2e/,addons backups churn clients guarantees hangs reachability registries stress years)
E2E_FIRST := $(addprefix ./test/e2e/,cluster storage install security workloads manifests images network)
E2E        = $(E2E_FIRST) $(filter-out $(E2E_FIRST) $(E2E_APART),$(filter ./test/e2e/%,$(call dirs,$(call tagged,integration))))
e2e: test-packages build test-programs consul nfpm ## all end-to-end tests without the tag "long" (RUN=pattern selects tests, PKG=network one package)
	@$(call roottest,e2e) $(E2E_FLAGS) $(if $(PKG),./test/e2e/$(PKG),$(E2E))

race-all: test-packages build pebble firewalld nginx ## all unit and privileged tests with the race detector
	@$(RACE) $(call gotest,race-unit) -race -p 3 $(filter-out $(NO_RACE),$(PACKAGES))
	@$(RACE) $(call roottest,race-integration) -race -p 3 $(call only,$(PRIVILEGED)) $(filter-out $(NO_RACE),$(PRIVILEGED_PACKAGES))

FLAKES_E2E := $(if $(PKG),$(filter test/e2e/%,$(PKG)),all)
flakes: $(if $(FLAKES_E2E),test-packages build images kubectl) ## repeat the unit and core end-to-end tests, shuffled and uncached, beside a busy process (RESUME=1 skips the packages that passed; PKG='dns/... test/e2e/pods' selects some)
	@$(GO) run ./test/flakes $(if $(RESUME),-resume) $(if $(FLAKES_E2E),-e2e test/e2e/core.txt) $(if $(PKG),$(addprefix ./,$(PKG)),$(SLOWEST) ./...)

apidiff: ## check that the exported Go API is compatible with the previous release
	@test/apidiff/run

soak: ## 2,000 simulation seeds that are new for each run, every failure point, and 100 seeds with the race detector
	@from=$$(date +%s)0000; echo "seeds start at $$from"; $(MAKE) --no-print-directory sim SEEDS=2000 POINTS=0 FROM=$$from
	@$(RACE) $(call gotest,sim-race) -race -count=1 ./test/sim -args -seeds=100 -points=10

churn: test-packages build images ## 20,000 short pods must leave a node's memory, descriptors and directories level (PODS=n; IDLE=duration; PROGRAMS_DIR=directory tests other programs)
	@$(GO) test -v -vet=off -count=1 -timeout 0 -tags integration,long $(ISOLATED) ./test/e2e/churn -args $(if $(PODS),-pods=$(PODS)) $(if $(IDLE),-idle=$(IDLE)) \
		-programs='$(abspath $(or $(PROGRAMS_DIR),bin))' -profiles='$(abspath $(RESULTS))/churn'

LONG = $(filter-out ./test/e2e/backups/% ./test/e2e/churn/% ./test/e2e/faults/% ./test/e2e/guarantees/% ./test/e2e/hangs/% ./test/e2e/years/% ./test/e2e/reachability/% ./test/e2e/registries/% ./test/twin/% ./test/apitwin/% ./test/diagnosis/% ./test/composediff/%,$(call tagged,integration && long))
dra-driver:
	@$(GO) run ./test/images -dra dra-test-driver >/dev/null

stress: test-packages build images dra-driver node-image kubectl consul pebble oauth2-proxy previous legacy previous-kubernetes earliest nfpm ## long fault-injection tests; floods of objects, requests, logs and processes
	@$(call roottest,long,long) -p 3 $(call only,$(LONG)) $(call dirs,$(LONG))
	@$(call roottest,stress) -parallel 3 ./test/e2e/stress

faults: test-packages build images consul previous ## outages, partial failures, slow links, clones, and damage to every file of the data directory (SEED=n; CASES=n or FOCUS=text select some, and FOCUS=links or links/home the links)
	@$(call roottest,faults,long) -timeout 3h -parallel 3 $(if $(filter links links/%,$(FOCUS)),-run '(?i)^Test$(FOCUS)',$(if $(FOCUS)$(CASES),-run EveryFault)) ./test/e2e/faults \
		-args -seed=$(or $(SEED),$$(date +%s)) -cases=$(or $(CASES),0) -focus='$(FOCUS)' || failed=1; \
	grep -o 'seed [0-9]*: [0-9]* cases ran[^\\]*' $(RESULTS)/faults.json || true; exit $${failed:-0}

guarantees: test-packages build images consul ## docs/operate/guarantees.md for every pair of a feature and an event (SEED=n; FOCUS=pattern selects SHAPE/EVENT; PROGRAMS_DIR=directory tests other programs)
	@$(call roottest,guarantees,long) -timeout 4h -parallel 3 ./test/e2e/guarantees -args -seed=$(or $(SEED),$$(date +%s)) -focus='$(FOCUS)' \
		-programs='$(abspath $(or $(PROGRAMS_DIR),bin))' -logs='$(abspath $(RESULTS))/guarantees' || failed=1; \
	grep -o 'seed [0-9]*: [^\\]*' $(RESULTS)/guarantees.json || true; exit $${failed:-0}

stuck-actor: build
	@test/e2e/hangs/testdata/stuckactor/build

hangs: test-packages build images consul stuck-actor ## docs/operate/self-healing.md: hung processes and calls, escalation, and what must be left alone (FOCUS=pattern selects ROW/NODES; AGENTS=n run at a time; PROGRAMS_DIR=directory tests other programs)
	@$(call roottest,hangs,long) -timeout 2h ./test/e2e/hangs -args -focus='$(FOCUS)' $(if $(AGENTS),-agents=$(AGENTS)) \
		-programs='$(abspath $(or $(PROGRAMS_DIR),bin))' -logs='$(abspath $(RESULTS))/hangs' || failed=1; \
	grep -oE '(healed|FAILED): [^\\]*' $(RESULTS)/hangs.json | sort || true; exit $${failed:-0}

years: test-packages build images pebble previous ## eleven years of one cluster, with shifted clocks (FOCUS=pattern selects steps; PROGRAMS_DIR=directory tests other programs; needs amd64)
	@$(GO) test -v -vet=off -count=1 -timeout 2h -tags integration,long $(ISOLATED) ./test/e2e/years -args -focus='$(FOCUS)' \
		-programs='$(abspath $(or $(PROGRAMS_DIR),bin))' -logs='$(abspath $(RESULTS))/years'

backups: test-packages build images previous ## 400 days of backups and their maintenance, and what can go wrong meanwhile (RUN=pattern selects tests; needs amd64)
	@$(GO) test -v -vet=off -count=1 -timeout 3h -parallel 4 -tags integration,long $(if $(RUN),-run '$(RUN)') $(ISOLATED) ./test/e2e/backups

kube-proxy:
	@test/cached test/e2e/reachability/kubeproxy bin ./build

reachability: test-packages build images kube-proxy ## who can reach what in docs/security/model.md, also beside other software (FOCUS=MODE/PROGRAM selects some; needs micromamba)
	@$(call roottest,reachability,long) -parallel 3 $(if $(FOCUS),-run '/$(FOCUS)') ./test/e2e/reachability

dist-check: export VERSION := $(or $(VERSION),0.0.1-check)
dist-check: test-packages images dist ## build a release, install it on hosts with systemd, run arm64 under emulation, and try "go install"
	$(call install,qemu-aarch64-static:qemu-user-static rpm:rpm unzip:unzip)
	@$(call roottest,dist,dist) $(if $(RUN),,-run '^TestDist') -p 1 ./test/release ./test/e2e/install

containerd2: test-packages ## the runtime tests against containerd 2.x instead of the installed containerd
	@test/cached test/containerd bin/containerd2 '$(BUILD) -o "$$OUT/" tool'
	@export PATH=$(CURDIR)/bin/containerd2:$$PATH; containerd --version; $(call roottest,containerd2) ./runtime/ctrd

# The checksum makes the lock file part of the cache key.
LIBRARIES := test/e2e/clients/programs
client-libraries:
	@test/cached $(LIBRARIES)/python bin/clients ./build
	@test/cached $(LIBRARIES)/node bin/clients "./build # $$(sha256sum <$(LIBRARIES)/node/package-lock.json)"
	@test/cached $(LIBRARIES)/spark bin/clients ./build
	@$(GO) run ./test/images -clients bin/clients python-clients spark >/dev/null

e2e-clients: test-packages build images clients client-libraries kubectl ## Helm 3 and 4, k9s, Spark, and the clients for Python and Node.js (RUN=pattern selects tests; needs micromamba)
	@$(call roottest,clients) ./test/e2e/clients

published: test-packages build images ## run published example manifests (PUBLISHED_MANIFESTS=directory)
	@[ -d "$$PUBLISHED_MANIFESTS" ] || { echo 'set PUBLISHED_MANIFESTS to a directory of manifests; see test/results/manifests.md' >&2; exit 1; }
	@$(call gotest,published-api) ./apiserver ./test/manifests -run 'Published'
	@$(call roottest,published,published) -run Published ./test/e2e/manifests

addons: test-packages build images consul alerts ## Prometheus with Troupe's alerts and dashboard, then "make programs"
	@$(call roottest,addons) ./test/e2e/addons
	@$(MAKE) --no-print-directory programs

FOCUS ?=
programs: test-packages build images consul clients flannel ## install well-known add-ons and check that they work (FOCUS=pattern selects some; needs micromamba)
	@test/cached test/programs/current bin/programs '$(BUILD_ADDONS)'
	@test/cached test/programs/certmanager bin/programs '$(BUILD_ADDONS)'
	@test/cached test/programs/cloudnativepg bin/programs '$(BUILD_ADDONS)'
	@test/cached test/programs/metricsserver bin/programs '$(BUILD_ADDONS)'
	@test/cached test/programs/flux bin/programs '$(BUILD_ADDONS)'
	@test/cached test/programs/velero bin/programs '$(BUILD_ADDONS)'
	@! command -v micromamba >/dev/null || test/cached test/programs/fluxcli bin/programs ./build
	@! command -v micromamba >/dev/null || test/cached test/programs/argocd bin/programs ./build
	@! command -v micromamba >/dev/null || test/cached test/programs/traefik bin/programs ./build
	@go run ./test/images -programs bin/programs >/dev/null
	@go run $(ISOLATED) ./test/programs -focus '$(FOCUS)'

gateway-api: test-packages build ## the Gateway API conformance suite (FOCUS=name runs one test)
	@test/cached test/gatewayapi/suite bin/gateway-api ./build
	@$(GO) run ./test/images -gateway-api bin/gateway-api >/dev/null
	@$(call roottest,gateway-api) ./test/gatewayapi -args -focus='$(FOCUS)'
	@grep -o 'profile GATEWAY-[^\\]*' $(RESULTS)/gateway-api.json

LABELS ?= Conformance
conformance: test-packages build consul conformance-suite ## Kubernetes' conformance tests; writes test/results/conformance.md (FOCUS=pattern or LABELS='…' selects some)
	@go run $(ISOLATED) ./test/conformance -others 1 -labels '$(LABELS)' -focus '$(FOCUS)' -page test/results/conformance.md

conformance-quick: test-packages build consul conformance-suite $(if $(FLANNEL),flannel) ## about a hundred short tests from conformance and specs (WIREGUARD=1: on two nodes in a mesh; FLANNEL=1: on three with Flannel)
	@go run $(ISOLATED) ./test/conformance -quick $(if $(WIREGUARD),-others 1 -wireguard) $(if $(FLANNEL),-others 2 -flannel)

dual-stack: test-packages build consul conformance-suite ## Kubernetes' dual-stack tests; writes test/results/dual-stack.md (FOCUS=pattern selects some)
	@go run $(ISOLATED) ./test/conformance -dual-stack -focus '$(FOCUS)' -page test/results/dual-stack.md

specs: test-packages build consul conformance-suite ## Kubernetes' tests beyond conformance; writes test/results/e2e.md (FOCUS=pattern selects some)
	@go run $(ISOLATED) ./test/conformance -more -focus '$(FOCUS)' -page test/results/e2e.md

storage: test-packages build consul conformance-suite ## Kubernetes' storage tests; writes test/results/storage.md (CSI=directory with the hostpath driver's programs)
	@go run ./test/images -csi '$(or $(CSI),$(error set CSI to a directory with the programs that test/images/csi.go lists))' >/dev/null
	@go run $(ISOLATED) ./test/conformance -storage $(if $(FOCUS),-focus '$(FOCUS)') -page test/results/storage.md

AMD64_GUEST := $(filter-out arm64,$(or $(PART),all))
ARM64_GUEST := $(filter arm64,$(or $(PART),arm64))
kernel: build nfpm $(if $(AMD64_GUEST),node-image pebble kubectl) $(if $(filter all watchdog,$(AMD64_GUEST)),legacy) $(if $(filter all cilium,$(AMD64_GUEST)),cilium) ## the deb, the demo, the container image, Cilium, tests and an arm64 node on Debian 13 in QEMU (PART=…, PKG=… and RUN=… select some; see test/kernel)
	$(call install,$(if $(AMD64_GUEST),mmdebstrap:mmdebstrap qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs))
	$(call install,$(if $(ARM64_GUEST),$(RUN_NEEDS) qemu-system-aarch64:qemu-system-arm busybox:busybox-static depmod:kmod cpio:cpio xz:xz-utils))
	@test/kernel/run

kubernetes:
	@test/cached test/kubenode/programs bin/kubernetes ./build

twin: test-packages build images kubectl kubernetes ## the same pods on Troupe and on a real Kubernetes node (RUN=pattern selects cases; SEEDS=n new seeds or those from FROM=n, or one SEED=n; PROGRAMS_DIR=directory tests other programs; needs micromamba)
	@$(call roottest,twin,long) -timeout 2h -parallel 20 $(if $(SEED),-run TestSeeds) ./test/twin -args -programs='$(abspath $(or $(PROGRAMS_DIR),bin))' \
		-seeds=$(if $(SEED),1,$(SEEDS)) -from=$(or $(SEED),$(FROM),$$(date +%s)000) || failed=1; \
	grep -o 'seeds from [0-9]*: [^\\]*' $(RESULTS)/twin.json || true; exit $${failed:-0}

api-twin: test-packages build ## the same API requests to Troupe and to kube-apiserver (FOCUS=pattern selects paths; RUN=pattern selects tests; PROGRAMS_DIR=directory tests other programs)
	@test/cached test/apitwin/server bin/api-twin '$(BUILD) -o "$$OUT/" tool'
	@$(call roottest,api-twin,long) -timeout 2h -parallel 8 ./test/apitwin -args -focus='$(FOCUS)' -programs='$(abspath $(or $(PROGRAMS_DIR),bin))' || failed=1; \
	grep -o 'compared [0-9]* requests[^\\]*' $(RESULTS)/api-twin.json || true; exit $${failed:-0}

# The checksum makes the image's other files part of the cache key.
APPS_IMAGE := test/diagnosis/testdata/image
diagnosis: test-packages build ## "troupe why" on 40 real apps, broken or untidy (FOCUS=pattern selects some)
	$(call install,openssl:openssl python3:python3)
	@test/cached $(APPS_IMAGE) bin/diagnosis "./build # $$(find $(APPS_IMAGE) -type f | LC_ALL=C sort | xargs cat | sha256sum)"
	@$(call roottest,diagnosis,long) -parallel 14 -run '/($(FOCUS))' ./test/diagnosis || failed=1; \
	grep -o 'known miss: [^\\]*' $(RESULTS)/diagnosis.json || true; exit $${failed:-0}

compose: test-packages build ## "troupe compose" against recordings of Docker Compose (FOCUS=pattern selects projects)
	@$(call roottest,compose,long) -parallel 6 -run '/($(FOCUS))' ./test/composediff || failed=1; \
	grep -oP 'known difference: .*(?=\\n)' $(RESULTS)/compose.json || true; exit $${failed:-0}

# docker-registry is unpacked and not installed, because its service would listen on the host.
docker-registry:
	@[ -x bin/$@/usr/bin/$@ ] || { mkdir -p bin/$@ && cd bin/$@ && apt-get -qq -o APT::Sandbox::User=root download $@ && dpkg -x $@_*.deb .; }

registries: test-packages build images docker-registry ## image pulls from docker-registry, compared with containerd's CRI (RUN=pattern selects tests; PROGRAMS_DIR=directory tests other programs)
	@$(call roottest,registries,long) -parallel 6 ./test/e2e/registries -args -programs='$(abspath $(or $(PROGRAMS_DIR),bin))' || failed=1; \
	grep -o 'traffic of [^\\]*' $(RESULTS)/registries.json | sort || true; exit $${failed:-0}

bench: build images node-image consul kubernetes previous ## run the benchmarks and compare with baselines: plain containerd, rsync, Kubernetes (needs micromamba), …
	$(call install,$(TEST_NEEDS) rsync:rsync openssl:openssl wrk:wrk)
	@$(GO) build -o bin/wireguard-go golang.zx2c4.com/wireguard
	@go run ./test/bench
	@go test -tags integration $(ISOLATED) ./netproxy/nft -run '^$$' -bench . -benchtime 2s
	@go test ./cluster/feed -run '^$$' -bench FanOut
	@go test -tags integration $(ISOLATED) ./test/member -run '^$$' -bench . -benchtime 20x
	@go test ./actors/control/scheduler -run '^$$' -bench . -benchtime 5x
