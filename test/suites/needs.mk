# What the suites need: Debian packages, third-party programs and images. table.go names these targets, and the
# Makefile includes this file. test/cached builds each program once and links it into bin.

.PHONY: test-packages test-programs gcc images node-image consul firewalld nginx pebble oauth2-proxy previous legacy previous-kubernetes
.PHONY: earliest kubectl operator helm clients alerts conformance-suite flannel cilium dra-driver stuck-actor kube-proxy kubernetes
.PHONY: client-libraries docker-registry kube-apiserver containerd2-programs diagnosis-image addon-programs gateway-api-suite csi-images
.PHONY: dist-check-packages amd64-guest-packages arm64-guest-packages bench-programs timelapse

test-packages:
	@[ "$$(id -u)" = 0 ] || { echo 'these tests start containers: run them as root, or run "make unit"' >&2; exit 1; }
	$(call install,$(TEST_NEEDS))

test-programs: images pebble operator kubectl firewalld

gcc:
	$(call install,gcc:gcc)

BUILD := $(GO) build -buildvcs=false -ldflags "-s -w"
# With these tags Prometheus discovers targets in Kubernetes and in no cloud.
BUILD_ADDONS := $(BUILD) -tags remove_all_sd,enable_kubernetes_sd -o "$$OUT/" tool

images: ## build the images of tests and examples into bin/images
	@$(GO) run ./test/lab/images

node-image: build ## build the container image of a node for tests, as bin/node-image.tar
	@FROM=bin FORMATS=image COMPRESS=none VERSION=0 TARGETS= deploy/release bin >/dev/null
	@mv bin/troupe-image_0_*.tar bin/node-image.tar

# Without optimization, Consul compiles sooner.
consul: ## build bin/consul for tests and labs, unless consul is on the PATH
	@command -v consul >/dev/null || test/cached test/thirdparty/consul bin '$(BUILD) -gcflags "all=-N -l -dwarf=false" -o "$$OUT/" tool'

# firewalld is unpacked and not installed, because its service would close the host's ports.
PYTHON := /usr/lib/python3/dist-packages
firewalld:
	$(call install,$(PYTHON)/firewall/client.py:python3-firewall $(PYTHON)/nftables/nftables.py:python3-nftables)
	@[ -d bin/firewalld/usr ] || { mkdir -p bin/firewalld && cd bin/firewalld && apt-get -qq -o APT::Sandbox::User=root download firewalld && dpkg -x firewalld_*.deb .; }

# nginx is unpacked and not installed, because its service would take port 80.
nginx:
	@[ -x bin/nginx/usr/sbin/nginx ] || { mkdir -p bin/nginx && cd bin/nginx && apt-get -qq -o APT::Sandbox::User=root download nginx && dpkg -x nginx_*.deb .; }

pebble:
	@test/cached test/thirdparty/pebble bin '$(BUILD) -o "$$OUT/" tool'

oauth2-proxy:
	@test/cached test/thirdparty/oauth2proxy bin '$(BUILD) -o "$$OUT/" tool'

PREVIOUS := f31f4b66
previous: ## build the previous release into bin/previous, for tests of upgrades and downgrades
	@test/cached test/thirdparty/previous bin/previous './build $(PREVIOUS)'

legacy: ## build a release with the first version of Compose, no systemd watchdog and no RSA keys into bin/legacy
	@test/cached test/thirdparty/previous bin/legacy './build b7960867'

previous-kubernetes: ## build the last release with the previous Kubernetes version into bin/previous-kubernetes
	@test/cached test/thirdparty/previous bin/previous-kubernetes './build 7298beac'

earliest: ## build the earliest version that can share a cluster with this one into bin/earliest
	@test/cached test/thirdparty/previous bin/earliest './build a7c0cfc'

kubectl:
	@command -v kubectl >/dev/null || $(BUILD) -o bin/clients/ k8s.io/kubernetes/cmd/kubectl

operator:
	@test/cached test/thirdparty/clients bin/clients '$(BUILD) -o "$$OUT/" ./operator'

helm:
	@test/cached test/thirdparty/clients bin/clients 'for v in 3 4; do $(BUILD) -o "$$OUT/helm$$v" helm.sh/helm/v$$v/cmd/helm; done'

clients: operator helm ## build Helm 3, Helm 4, k9s and a test operator into bin/clients
	@test/cached test/thirdparty/clients bin/clients '$(BUILD) -o "$$OUT/" github.com/derailed/k9s'

alerts: ## build bin/alerts, which scrapes a cluster and evaluates alerts with Prometheus' own code
	@test/cached test/thirdparty/alerts bin '$(BUILD) -o "$$OUT/" .'

conformance-suite:
	@test/cached test/compare/conformance/suite bin/conformance ./build
	@$(GO) run ./test/lab/images -conformance bin/conformance >/dev/null

flannel:
	@test/cached test/long/programs/flannel bin/flannel ./build
	@$(GO) run ./test/lab/images -flannel bin/flannel >/dev/null

cilium: $(if $(call found,helm),,helm)
	@test/cached test/long/kernel/cilium bin/cilium ./build

dra-driver:
	@$(GO) run ./test/lab/images -dra dra-test-driver >/dev/null

stuck-actor: build
	@test/long/hangs/testdata/stuckactor/build

kube-proxy:
	@test/cached test/long/reachability/kubeproxy bin ./build

kubernetes:
	@test/cached test/lab/kubenode/programs bin/kubernetes ./build

# The checksum makes the lock file part of the cache key.
LIBRARIES := test/long/clients/programs
client-libraries:
	@test/cached $(LIBRARIES)/python bin/clients ./build
	@test/cached $(LIBRARIES)/node bin/clients "./build # $$(sha256sum <$(LIBRARIES)/node/package-lock.json)"
	@test/cached $(LIBRARIES)/spark bin/clients ./build
	@$(GO) run ./test/lab/images -clients bin/clients python-clients spark >/dev/null

# docker-registry is unpacked and not installed, because its service would listen on the host.
docker-registry:
	@[ -x bin/$@/usr/bin/$@ ] || { mkdir -p bin/$@ && cd bin/$@ && apt-get -qq -o APT::Sandbox::User=root download $@ && dpkg -x $@_*.deb .; }

kube-apiserver:
	@test/cached test/compare/apitwin/server bin/api-twin '$(BUILD) -o "$$OUT/" tool'

containerd2-programs:
	@test/cached test/thirdparty/containerd bin/containerd2 '$(BUILD) -o "$$OUT/" tool'

# The checksum makes the image's other files part of the cache key.
APPS_IMAGE := test/long/diagnosis/testdata/image
diagnosis-image:
	$(call install,openssl:openssl python3:python3)
	@test/cached $(APPS_IMAGE) bin/diagnosis "./build # $$(find $(APPS_IMAGE) -type f | LC_ALL=C sort | xargs cat | sha256sum)"

addon-programs: clients flannel
	@test/cached test/long/programs/current bin/programs '$(BUILD_ADDONS)'
	@test/cached test/long/programs/certmanager bin/programs '$(BUILD_ADDONS)'
	@test/cached test/long/programs/cloudnativepg bin/programs '$(BUILD_ADDONS)'
	@test/cached test/long/programs/metricsserver bin/programs '$(BUILD_ADDONS)'
	@test/cached test/long/programs/flux bin/programs '$(BUILD_ADDONS)'
	@test/cached test/long/programs/velero bin/programs '$(BUILD_ADDONS)'
	@! command -v micromamba >/dev/null || test/cached test/long/programs/fluxcli bin/programs ./build
	@! command -v micromamba >/dev/null || test/cached test/long/programs/argocd bin/programs ./build
	@! command -v micromamba >/dev/null || test/cached test/long/programs/traefik bin/programs ./build
	@go run ./test/lab/images -programs bin/programs >/dev/null

gateway-api-suite:
	@test/cached test/compare/gatewayapi/suite bin/gateway-api ./build
	@$(GO) run ./test/lab/images -gateway-api bin/gateway-api >/dev/null

csi-images:
	@go run ./test/lab/images -csi '$(CSI)' >/dev/null

dist-check-packages:
	$(call install,qemu-aarch64-static:qemu-user-static rpm:rpm unzip:unzip)

amd64-guest-packages:
	$(call install,mmdebstrap:mmdebstrap qemu-system-x86_64:qemu-system-x86 mkfs.ext4:e2fsprogs)

arm64-guest-packages:
	$(call install,$(RUN_NEEDS) qemu-system-aarch64:qemu-system-arm busybox:busybox-static depmod:kmod cpio:cpio xz:xz-utils)

timelapse: build previous
	@test/bench/testdata/timelapse/build bin
	@test/bench/testdata/timelapse/build bin/previous $(PREVIOUS)

bench-programs:
	$(call install,$(TEST_NEEDS) rsync:rsync openssl:openssl wrk:wrk)
	@$(GO) build -o bin/wireguard-go golang.zx2c4.com/wireguard
	@test/cached test/long/programs/traefik bin/programs ./build
