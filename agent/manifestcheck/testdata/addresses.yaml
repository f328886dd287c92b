# k3s' default addresses and ports. The pods run on a worker node, because no policy blocks a pod's own node.
# worker: m2
# warning: nameservers[0]: 10.43.0.10 is in k3s' Service range
# exec: old-dns troupe-test resolve kubernetes.default.svc.cluster.local.
apiVersion: v1
kind: Pod
metadata: {name: old-dns, labels: {app: old-dns}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], nodeSelector: {kubernetes.io/hostname: m2}, tolerations: [{operator: Exists}], dnsPolicy: None, dnsConfig: {nameservers: [10.43.0.10]}}
---
# exec: new-dns troupe-test resolve kubernetes.default.svc.cluster.local.
apiVersion: v1
kind: Pod
metadata: {name: new-dns, labels: {app: new-dns}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], nodeSelector: {kubernetes.io/hostname: m2}, tolerations: [{operator: Exists}], dnsPolicy: None, dnsConfig: {nameservers: [10.96.0.10]}}
---
apiVersion: v1
kind: Pod
metadata: {name: old-port, labels: {app: old-port}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], nodeSelector: {kubernetes.io/hostname: m2}, tolerations: [{operator: Exists}]}
---
# warning: allow port 7420, or create the cluster with --port 6443
# exec: old-port troupe-test api /version
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: old-port}
spec:
  podSelector: {matchLabels: {app: old-port}}
  egress: [{ports: [{port: 443}, {port: 6443}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: both-ports, labels: {app: both-ports}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], nodeSelector: {kubernetes.io/hostname: m2}, tolerations: [{operator: Exists}]}
---
# exec: both-ports troupe-test api /version
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: both-ports}
spec:
  podSelector: {matchLabels: {app: both-ports}}
  egress: [{ports: [{port: 6443}, {port: 7420}]}]
---
# A pod can always reach the proxy on its own node.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: tunnel}
spec:
  podSelector: {matchLabels: {app: tunnel}}
  egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}}]}]
---
# warning: data[app.conf]: 10.42.0.0
# warning: use troupe-ingress.kube-system
apiVersion: v1
kind: ConfigMap
metadata: {name: stale}
data: {app.conf: "trusted_proxies 10.42.0.0/16", origin: "http://traefik.kube-system.svc"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: harmless}
data: {both: "10.42.0.0/16,10.244.0.0/16", comment: "# was 10.43.0.10", oid: 1.3.10.43.1.1, public: 110.43.0.1}
