# Objects as "kubectl get -o yaml" prints them.
# note: skipped objects
# note: metadata.uid
# note: the PVCs request 1Gi
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, uid: 00000000-0000-4000-8000-000000000001, resourceVersion: "711", creationTimestamp: "2025-03-01T10:00:00Z", generation: 4, managedFields: [{manager: k3s, operation: Update, apiVersion: apps/v1, subresource: status, fieldsType: FieldsV1, fieldsV1: {"f:status": {}}}]}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: main, image: "web:1"}]
status: {replicas: 1, readyReplicas: 1}
---
# skipped
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: web-5d, uid: 00000000-0000-4000-8000-000000000002, resourceVersion: "712", ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: 00000000-0000-4000-8000-000000000001, controller: true}]}
spec:
  selector: {matchLabels: {app: web-5d}}
  template:
    metadata: {labels: {app: web-5d}}
    spec:
      containers: [{name: main, image: "web:1"}]
---
# skipped
apiVersion: v1
kind: Pod
metadata: {name: web-5d-x, uid: 00000000-0000-4000-8000-000000000003, resourceVersion: "713", ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-5d, uid: 00000000-0000-4000-8000-000000000002, controller: true}]}
spec: {nodeName: pi-1, containers: [{name: main, image: "web:1"}]}
---
# warning: the node "pi-1" does not exist
apiVersion: v1
kind: Pod
metadata: {name: bare}
spec: {nodeName: pi-1, containers: [{name: main, image: "web:1"}]}
---
# warning: garbage collector
apiVersion: v1
kind: Secret
metadata: {name: tls, ownerReferences: [{apiVersion: cert-manager.io/v1, kind: Certificate, name: tls, uid: 00000000-0000-4000-8000-000000000009, controller: true}]}
---
# rejected: not in the valid range
# warning: never removes service.kubernetes.io/load-balancer-cleanup
# warning: remove spec.clusterIP
apiVersion: v1
kind: Service
metadata: {name: web, finalizers: [service.kubernetes.io/load-balancer-cleanup]}
spec: {type: LoadBalancer, clusterIP: 10.43.7.7, clusterIPs: [10.43.7.7], ports: [{port: 8080, nodePort: 31000}]}
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None, clusterIPs: [None]}
---
# rejected: already has an object
# warning: Troupe maintains this Service
apiVersion: v1
kind: Service
metadata: {name: kubernetes, uid: 00000000-0000-4000-8000-000000000004, resourceVersion: "714"}
spec: {clusterIP: 10.43.0.1, ports: [{port: 443}]}
---
# rejected: already has an object
apiVersion: v1
kind: ServiceAccount
metadata: {name: default, uid: 00000000-0000-4000-8000-000000000005, resourceVersion: "715"}
---
# warning: bound in another cluster
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, uid: 00000000-0000-4000-8000-000000000006, resourceVersion: "716", annotations: {pv.kubernetes.io/bind-completed: "yes"}}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: pvc-6}
---
# warning: k3s-uninstall.sh deletes it
# warning: belongs to another cluster's local-path-provisioner
# warning: spec.claimRef.uid
apiVersion: v1
kind: PersistentVolume
metadata: {name: pvc-6, annotations: {pv.kubernetes.io/provisioned-by: rancher.io/local-path}}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /var/lib/rancher/k3s/storage/pvc-6_default_data}, claimRef: {namespace: default, name: data, uid: 00000000-0000-4000-8000-000000000006}}
---
# rejected: `selector` not auto-generated
# rejected: must be
# warning: generated for another Job
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  selector: {matchLabels: {batch.kubernetes.io/controller-uid: 00000000-0000-4000-8000-000000000007}}
  template:
    metadata: {labels: {batch.kubernetes.io/controller-uid: 00000000-0000-4000-8000-000000000007}}
    spec: {restartPolicy: Never, containers: [{name: main, image: "web:1"}]}
---
# warning: node of k3s
apiVersion: v1
kind: Node
metadata: {name: pi-1, annotations: {k3s.io/node-args: "[]"}}
---
# warning: to get a new token
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: token, annotations: {kubernetes.io/service-account.name: default, kubernetes.io/service-account.uid: 00000000-0000-4000-8000-000000000005}}
