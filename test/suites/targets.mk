# Code generated from table.go by "make docs". DO NOT EDIT.

GATE_SUITES := gate unit sim-short e2e-core test check apidiff flakes-recent sim integration e2e-quick race e2e-consul
LONG_SUITES := test-all e2e race-all flakes soak churn stress faults guarantees hangs years backups reachability twin api-twin diagnosis compose registries containerd2 dist-check e2e-clients published addons gateway-api conformance specs dual-stack storage kernel programs conformance-quick bench

test: ## unit tests, a short simulation, and the core end-to-end tests
gate: ## what every change must pass; .ci/run calls it
test-all: ## the gate and every long suite; continues after a failure (RESUME=1 skips what passed; ALL='stress kernel' selects parts)
unit: ## unit tests and architecture rules; needs no root
sim-short: ## 10 seeds of the simulation
e2e-core: ## the end-to-end tests in test/e2e/core.txt
check: ## gofumpt, go vet, staticcheck and actionlint
apidiff: ## the Go packages sdk and messages against the previous release; needs git's history
flakes-recent: ## the most recently changed unit tests, repeated for at most five minutes
sim: ## 200 seeds of simulated clusters with faults (SEEDS=n seeds starting at FROM=n, or one SEED=n with its trace; POINTS=n failure points)
integration: ## privileged tests of single packages: nftables, cgroups, containerd, a browser (PKG=netproxy/nft selects one)
e2e-quick: ## the end-to-end tests in test/e2e/quick.txt
race: ## unit tests with the race detector, for the packages that share memory between goroutines
e2e-consul: ## node discovery and a five-node cluster on real Consul
e2e: ## all end-to-end tests that are not long (PKG=network selects a package)
race-all: ## all unit and privileged tests with the race detector
flakes: ## the unit and core end-to-end tests, repeated in random order beside a busy process (RESUME=1 skips the packages that passed; PKG='dns/... test/e2e/pods' selects some)
soak: ## 2,000 new seeds of the simulation, every failure point, and 100 seeds with the race detector
churn: ## 20,000 short pods must leave a node's memory, descriptors and directories level (PODS=n; IDLE=duration; PROGRAMS_DIR=directory tests other programs)
stress: ## the long tests that no other suite runs; floods of objects, requests, logs and processes
faults: ## outages, partial failures, slow links, clones, and damage to every file of the data directory (FOCUS selects cases, such as 'power cut', links or links/home; CASES=n limits them; SEED=n)
guarantees: ## docs/operate/guarantees.md for every pair of a feature and an event (FOCUS selects SHAPE/EVENT; SEED=n; PROGRAMS_DIR=directory tests other programs)
hangs: ## docs/operate/self-healing.md: hung processes and calls, escalation, and what must be left alone (FOCUS selects ROW/NODES; AGENTS=n run at a time; PROGRAMS_DIR=directory tests other programs)
years: ## eleven years of one cluster, with shifted clocks; needs amd64 (FOCUS selects steps; PROGRAMS_DIR=directory tests other programs)
backups: ## 400 days of backups and their maintenance, and what can go wrong meanwhile; needs amd64
reachability: ## who can reach what in docs/security/model.md, also beside other software (FOCUS selects MODE/PROGRAM; needs micromamba)
twin: ## the same pods on Troupe and on a real Kubernetes node: written cases and 200 new seeds (SEEDS=n seeds starting at FROM=n, or one SEED=n; PROGRAMS_DIR=directory tests other programs; needs micromamba)
api-twin: ## the same API requests to Troupe and to kube-apiserver (FOCUS selects paths; PROGRAMS_DIR=directory tests other programs)
diagnosis: ## "troupe why" on 40 real apps, broken or untidy (FOCUS selects apps)
compose: ## "troupe compose" against recordings of Docker Compose (FOCUS selects projects)
registries: ## image pulls from docker-registry, compared with containerd's CRI (PROGRAMS_DIR=directory tests other programs)
containerd2: ## the runtime tests against containerd 2.x instead of the installed containerd
dist-check: ## a release: its installation on hosts with systemd, arm64 under emulation, and "go install"
e2e-clients: ## Helm 3 and 4, k9s, Spark, and the clients for Python and Node.js (needs micromamba)
published: ## published example manifests (needs PUBLISHED_MANIFESTS=directory)
addons: ## Prometheus with Troupe's alerts and dashboard, then "make programs" (needs micromamba)
gateway-api: ## the Gateway API conformance suite (FOCUS selects tests)
conformance: ## Kubernetes' conformance tests; rewrites test/results/conformance.md (FOCUS or LABELS='…' selects tests)
specs: ## Kubernetes' tests beyond conformance; rewrites test/results/e2e.md (FOCUS selects tests)
dual-stack: ## Kubernetes' dual-stack tests; rewrites test/results/dual-stack.md (FOCUS selects tests)
storage: ## Kubernetes' storage tests with the CSI hostpath driver; rewrites test/results/storage.md (FOCUS selects tests; needs CSI=directory)
kernel: ## the deb, the demo, the container image, Cilium, tests and an arm64 node on Debian 13 in QEMU (PART, PKG, RUN and FOCUS select some)
programs: ## well-known add-ons, such as Flux and Argo CD (FOCUS selects LAYOUT/ADD-ON; needs micromamba)
conformance-quick: ## about a hundred short tests from conformance and specs (WIREGUARD=1 runs them on two nodes in a mesh, and FLANNEL=1 on three with Flannel)
bench: ## the benchmarks, with baselines such as plain containerd, rsync and Kubernetes (needs micromamba)
