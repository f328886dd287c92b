apiVersion: v1
kind: ConfigMap
metadata: {name: redis}
data:
  redis.conf: |
    dir /data
    appendonly yes
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: redis-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      containers:
      - name: redis
        image: apps:1
        command: [redis-server, /config/redis.conf]
        ports:
        - {containerPort: 6379}
        readinessProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 10, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: redis, mountPath: /config}
        - {name: redis-data, mountPath: /data}
      volumes:
      - {name: redis, configMap: {name: redis}}
      - {name: redis-data, persistentVolumeClaim: {claimName: redis-data}}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {selector: {app: redis}, ports: [{port: 6379, targetPort: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 1
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      containers:
      - name: rq
        image: apps:1
        command: [rq, worker, --url, 'redis://redis', invoices]
        workingDir: /opt/shop
        resources: {requests: {cpu: 10m, memory: 32Mi}}
