# A thin PVC, as "troupe compose convert" prints it, reserves no space.
# note: 100Gi of the class local (32Mi reserved on the nodes' disks, the rest thin)
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: thin, annotations: {troupe.sh/thin: "true"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: reserved}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
