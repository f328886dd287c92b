# Add-ons as their charts render them, and objects that Troupe restores.
# note: always allows DNS
# warning: csi.kubeletRootDir=/var/lib/kubelet
apiVersion: apps/v1
kind: Deployment
metadata: {name: deployer}
spec:
  selector: {matchLabels: {app: deployer}}
  template:
    metadata: {labels: {app: deployer}}
    spec:
      containers:
      - name: main
        image: longhornio/longhorn-manager:v1.11.2
        command: [longhorn-manager, -d, deploy-driver]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: deployer-with-variable}
spec:
  selector: {matchLabels: {app: deployer-with-variable}}
  template:
    metadata: {labels: {app: deployer-with-variable}}
    spec:
      containers:
      - name: main
        image: longhornio/longhorn-manager:v1.11.2
        command: [longhorn-manager, -d, deploy-driver]
        env: [{name: KUBELET_ROOT_DIR, value: /var/lib/kubelet}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: deployer-with-flag}
spec:
  selector: {matchLabels: {app: deployer-with-flag}}
  template:
    metadata: {labels: {app: deployer-with-flag}}
    spec:
      containers:
      - name: main
        image: longhornio/longhorn-manager:v1.11.2
        args: [deploy-driver, --kubelet-root-dir=/var/lib/kubelet]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: longhorn-manager}
spec:
  selector: {matchLabels: {app: longhorn-manager}}
  template:
    metadata: {labels: {app: longhorn-manager}}
    spec:
      containers:
      - name: main
        image: longhornio/longhorn-manager:v1.11.2
        command: [longhorn-manager, -d, daemon]
---
# warning: remove CoreDNS
apiVersion: apps/v1
kind: Deployment
metadata: {name: coredns, labels: {kubernetes.io/cluster-service: "true"}}
spec:
  selector: {matchLabels: {app: coredns}}
  template:
    metadata: {labels: {app: coredns}}
    spec:
      containers:
      - name: main
        image: coredns/coredns:1.13.1
---
# warning: remove CoreDNS
apiVersion: apps/v1
kind: Deployment
metadata: {name: kube-dns}
spec:
  selector: {matchLabels: {app: kube-dns}}
  template:
    metadata: {labels: {app: kube-dns, k8s-app: kube-dns}}
    spec:
      containers:
      - name: main
        image: coredns/coredns:1.13.1
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: lan-dns}
spec:
  selector: {matchLabels: {app: lan-dns}}
  template:
    metadata: {labels: {app: lan-dns}}
    spec:
      containers:
      - name: main
        image: coredns/coredns:1.13.1
---
# warning: remove Spegel
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: spegel}
spec:
  selector: {matchLabels: {app: spegel}}
  template:
    metadata: {labels: {app: spegel}}
    spec:
      containers:
      - name: main
        image: ghcr.io/spegel-org/spegel@sha256:0000000000000000000000000000000000000000000000000000000000000000
---
# warning: troupe upgrade
apiVersion: apps/v1
kind: Deployment
metadata: {name: upgrades}
spec:
  selector: {matchLabels: {app: upgrades}}
  template:
    metadata: {labels: {app: upgrades}}
    spec:
      containers:
      - name: main
        image: rancher/system-upgrade-controller:v0.20.1
---
# warning: Troupe maintains this Service, and restores its spec
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  selector: {k8s-app: kube-dns}
  ports: [{name: dns, port: 53, protocol: UDP}, {name: dns-tcp, port: 53, protocol: TCP}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-dns}
spec:
  podSelector: {matchLabels: {app: client}}
  policyTypes: [Egress]
  egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}], ports: [{port: 53, protocol: UDP}]}]
