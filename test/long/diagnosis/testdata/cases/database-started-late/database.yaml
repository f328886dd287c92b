apiVersion: v1
kind: Secret
metadata: {name: postgres-init}
stringData:
  init.sql: |
    CREATE USER shop PASSWORD 'cedar-stone-17';
    CREATE DATABASE shop OWNER shop;
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: postgres-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 128Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: postgres}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
      - name: postgres
        image: apps:1
        command: [start-postgres]
        env:
        - {name: PGDATA, value: /data/pg}
        ports:
        - {containerPort: 5432}
        readinessProbe:
          exec: {command: [/usr/lib/postgresql/15/bin/pg_isready, -h, 127.0.0.1]}
          periodSeconds: 10
          timeoutSeconds: 10
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: postgres-data, mountPath: /data}
        - {name: postgres-init, mountPath: /initdb}
      volumes:
      - {name: postgres-data, persistentVolumeClaim: {claimName: postgres-data}}
      - {name: postgres-init, secret: {secretName: postgres-init}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {selector: {app: postgres}, ports: [{port: 5432, targetPort: 5432}]}
