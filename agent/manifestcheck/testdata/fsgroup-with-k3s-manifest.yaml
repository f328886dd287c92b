# Kubernetes applies fsGroup to local volumes, but not to hostPath volumes. k3s provisions either type.
# note: k3s may ignore fsGroup for the local-path volumes of default/unknown, but
# note: the PVCs request 96Mi
# warning: fsGroup: k3s ignores it for the PVC host
apiVersion: apps/v1
kind: Deployment
metadata: {name: host}
spec:
  selector: {matchLabels: {app: host}}
  template:
    metadata: {labels: {app: host}}
    spec:
      containers: [{name: main, image: "web:1"}]
      securityContext: {fsGroup: 999}
      volumes: [{name: data, persistentVolumeClaim: {claimName: host}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: host}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, storageClassName: local-path, volumeName: host}
---
# warning: local-path-provisioner
apiVersion: v1
kind: PersistentVolume
metadata: {name: host, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec: {storageClassName: local-path, capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /nonexistent, type: Directory}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: local}
spec:
  selector: {matchLabels: {app: local}}
  template:
    metadata: {labels: {app: local}}
    spec:
      containers: [{name: main, image: "web:1"}]
      securityContext: {fsGroup: 999}
      volumes: [{name: data, persistentVolumeClaim: {claimName: local}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: local}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, storageClassName: local-path, volumeName: local}
---
# warning: local-path-provisioner
apiVersion: v1
kind: PersistentVolume
metadata: {name: local, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec: {storageClassName: local-path, capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce], local: {path: /nonexistent}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: unknown}
spec:
  selector: {matchLabels: {app: unknown}}
  template:
    metadata: {labels: {app: unknown}}
    spec:
      containers: [{name: main, image: "web:1"}]
      securityContext: {fsGroup: 999}
      volumes: [{name: data, persistentVolumeClaim: {claimName: unknown}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: unknown}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, storageClassName: local-path}
