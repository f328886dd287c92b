apiVersion: v1
kind: Secret
metadata: {name: restic}
stringData: {RESTIC_PASSWORD: maple-river-42}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: content}
data:
  index.html: |
    <!doctype html>
    <link rel="stylesheet" href="/site.css">
    <h1>Welcome</h1>
  site.css: |
    h1 { color: teal }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: toolbox}
spec:
  replicas: 1
  selector: {matchLabels: {app: toolbox}}
  template:
    metadata: {labels: {app: toolbox}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: restic
        image: apps:1
        command: [sh, -ec, exec sleep infinity]
        env:
        - {name: RESTIC_REPOSITORY, value: /backups/site}
        envFrom:
        - {secretRef: {name: restic}}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: backups, mountPath: /backups}
        - {name: content, mountPath: /srv}
      volumes:
      - {name: backups, persistentVolumeClaim: {claimName: backups}}
      - {name: content, configMap: {name: content}}
