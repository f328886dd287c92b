# Each pod adds its architecture to a file on the volume. The size is no multiple of 16 KiB.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: diary}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32772Ki}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: diary}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: diary}}
  template:
    metadata: {labels: {app: diary}}
    spec:
      containers:
      - name: diary
        image: troupe.example/busybox:1
        command: [sh, -c, 'trap exit TERM; uname -m >>diary; sleep 86400 & wait']
        workingDir: /data
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: diary}}]
