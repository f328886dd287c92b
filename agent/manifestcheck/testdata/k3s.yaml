# Manifests that were written for k3s.
# note: the PVCs request 4Gi
# warning: troupe manifest local-path
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
# warning: or omit the field
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {storageClassName: longhorn, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: default}
spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: static}
spec: {storageClassName: manual, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: static}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], storageClassName: manual, hostPath: {path: /var/lib/rancher-backup}}
---
# warning: spec.volumeClaimTemplates[0].spec.storageClassName
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: main, image: "web:1"}]
  serviceName: db
  volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
---
# warning: "troupe manifest k3s | troupe apply -f -", or keep Traefik
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: traefik
  rules: [{host: web.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
# warning: metadata.annotations[kubernetes.io/ingress.class]
# warning: is deprecated
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: old, annotations: {kubernetes.io/ingress.class: nginx}}
spec:
  rules: [{host: old.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
# rejected: troupe manifest k3s
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: strip}
spec: {stripPrefix: {prefixes: [/app]}}
---
# rejected: change apiVersion
apiVersion: traefik.containo.us/v1alpha1
kind: Middleware
metadata: {name: strip}
---
# rejected: write an Ingress
apiVersion: traefik.containo.us/v1alpha1
kind: IngressRoute
metadata: {name: web}
---
# rejected: helm upgrade --install
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: wiki}
---
# rejected: pass these values
apiVersion: helm.cattle.io/v1
kind: HelmChartConfig
metadata: {name: traefik}
---
# rejected: troupe upgrade
apiVersion: upgrade.cattle.io/v1
kind: Plan
metadata: {name: servers}
---
# warning: lbpool]: ignored
# warning: tolerations]: ignored
apiVersion: v1
kind: Service
metadata: {name: mqtt, labels: {svccontroller.k3s.cattle.io/lbpool: edge}, annotations: {svccontroller.k3s.cattle.io/tolerations: "[]"}}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
---
# warning: no CoreDNS
apiVersion: v1
kind: ConfigMap
metadata: {name: coredns-custom, namespace: kube-system}
---
# warning: RuntimeClass "nvidia" does not exist
apiVersion: apps/v1
kind: Deployment
metadata: {name: gpu}
spec:
  selector: {matchLabels: {app: gpu}}
  template:
    metadata: {labels: {app: gpu}}
    spec:
      containers: [{name: main, image: "web:1"}]
      runtimeClassName: nvidia
---
# warning: volumes[0].hostPath.path: /run/k3s belongs to k3s
# warning: troupe volume import
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      containers: [{name: main, image: "web:1"}]
      volumes:
      - {name: socket, hostPath: {path: /run/k3s/containerd/containerd.sock}}
      - {name: data, hostPath: {path: /var/lib/rancher/k3s/storage/}}
---
# warning: control-plane=true
# warning: instance-type=k3s
apiVersion: apps/v1
kind: Deployment
metadata: {name: pinned}
spec:
  selector: {matchLabels: {app: pinned}}
  template:
    metadata: {labels: {app: pinned}}
    spec:
      containers: [{name: main, image: "web:1"}]
      nodeSelector: {node-role.kubernetes.io/control-plane: "true", node.kubernetes.io/instance-type: k3s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: portable}
spec:
  selector: {matchLabels: {app: portable}}
  template:
    metadata: {labels: {app: portable}}
    spec:
      containers: [{name: main, image: "web:1"}]
      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: Exists}]}]}}}
---
# warning: label k3s.io/hostname
apiVersion: apps/v1
kind: Deployment
metadata: {name: affine}
spec:
  selector: {matchLabels: {app: affine}}
  template:
    metadata: {labels: {app: affine}}
    spec:
      containers: [{name: main, image: "web:1"}]
      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: k3s.io/hostname, operator: Exists}]}]}}}
---
# warning: admit the pods with the label app.kubernetes.io/name=troupe-ingress
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-traefik}
spec:
  podSelector: {}
  ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: traefik}}}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: from-either}
spec:
  podSelector: {}
  ingress: [{from: [{namespaceSelector: {}, podSelector: {matchExpressions: [{key: app.kubernetes.io/name, operator: In, values: [traefik, troupe-ingress]}]}}]}]
