# PVCs that bind, and PVCs that stay Pending.
# note: the PVCs request 20480.3Gi: 20480.2Gi of the class local (reserved on the nodes' disks), 96Mi of the class manual (not in the input); the largest is default/huge with 20Ti
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: plain}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 32Mi}}}
---
# warning: does not support Block
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: block}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, volumeMode: Block}
---
# warning: does not support clones
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: clone}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, dataSource: {kind: PersistentVolumeClaim, name: plain}}
---
# warning: no PersistentVolume has those labels
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ssd}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, selector: {matchLabels: {disk: ssd}}}
---
# warning: below 16Ti
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: huge}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 20Ti}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: hdd, labels: {disk: hdd}}
spec: {storageClassName: local, capacity: {storage: 16Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /nonexistent, type: Directory}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: hdd}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}, selector: {matchLabels: {disk: hdd}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: named}
spec: {storageClassName: nfs-client, capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /nonexistent, type: Directory}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: named}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, storageClassName: nfs-client, volumeName: named}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: small}
spec: {storageClassName: manual, capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce], hostPath: {path: /nonexistent, type: Directory}}
---
# warning: no free PersistentVolume
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: large}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}, storageClassName: manual}
---
# warning: no free PersistentVolume
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: many}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 32Mi}}, storageClassName: manual}
---
# warning: this PVC of the class "local" stays Pending
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: default-class}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, volumeName: small}
---
# warning: "gone" does not exist
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orphan}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}, storageClassName: "", volumeName: gone}
---
# warning: spec.volumeClaimTemplates[0].spec.volumeMode
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: main, image: "web:1"}]
  replicas: 2
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}, volumeMode: Block}}]
