# Only the proxy of another node than the pod's is subject to NetworkPolicies.
# worker: m2
apiVersion: v1
kind: Pod
metadata: {name: by-namespace, labels: {app: by-namespace}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Service
metadata: {name: by-namespace}
spec: {selector: {app: by-namespace}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: by-namespace}
spec:
  podSelector: {matchLabels: {app: by-namespace}}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}}], ports: [{port: 8080}]}]
---
# request: by-namespace.example.org
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: by-namespace}
spec:
  rules: [{host: by-namespace.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: by-namespace, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: by-range, labels: {app: by-range}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Service
metadata: {name: by-range}
spec: {selector: {app: by-range}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: by-range}
spec:
  podSelector: {matchLabels: {app: by-range}}
  ingress: [{from: [{ipBlock: {cidr: 10.244.0.0/16}}]}]
---
# request: by-range.example.org
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: by-range}
spec:
  rules: [{host: by-range.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: by-range, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: for-traefik, labels: {app: for-traefik}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Service
metadata: {name: for-traefik}
spec: {selector: {app: for-traefik}, ports: [{port: 80, targetPort: http}]}
---
# warning: from[0].namespaceSelector: Traefik is not installed
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: for-traefik}
spec:
  podSelector: {matchLabels: {app: for-traefik}}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: traefik}}}]}]
---
# warning: blocked by NetworkPolicy for-traefik
# request: for-traefik.example.org
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: for-traefik}
spec:
  rules: [{host: for-traefik.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: for-traefik, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: k3s-range, labels: {app: k3s-range}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Service
metadata: {name: k3s-range}
spec: {selector: {app: k3s-range}, ports: [{port: 80, targetPort: http}]}
---
# warning: ipBlock.cidr: 10.42.0.0 is in k3s' pod range
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: k3s-range}
spec:
  podSelector: {matchLabels: {app: k3s-range}}
  ingress: [{from: [{ipBlock: {cidr: 10.42.0.0/16}}]}]
---
# warning: blocked by NetworkPolicy k3s-range
# request: k3s-range.example.org
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: k3s-range}
spec:
  rules: [{host: k3s-range.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: k3s-range, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: service-port, labels: {app: service-port}}
spec: {containers: [{name: main, image: "troupe-test:1", ports: [{name: http, containerPort: 8080}]}], tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Service
metadata: {name: service-port}
spec: {selector: {app: service-port}, ports: [{port: 80, targetPort: http}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: service-port}
spec:
  podSelector: {matchLabels: {app: service-port}}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}}], ports: [{port: 80}]}]
---
# warning: cannot reach port 8080
# request: service-port.example.org
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: service-port}
spec:
  rules: [{host: service-port.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: service-port, port: {number: 80}}}}]}}]
