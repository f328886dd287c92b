apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  config: |
    [server]
    hosts = 0.0.0.0:5232
    [auth]
    type = htpasswd
    htpasswd_filename = /auth/users
    htpasswd_encryption = md5
    [rights]
    type = owner_only
    [storage]
    filesystem_folder = /data/collections
    [logging]
    level = info
---
apiVersion: v1
kind: Secret
metadata: {name: users}
stringData:
  users: |
    editor:$2y$05$Qm7vXk2pLw9sDf4hJt6bNemvUOkWkK/srJLK5u2evmDb/mok3tUHm
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: calendar}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: calendar}}
  template:
    metadata: {labels: {app: calendar}}
    spec:
      containers:
      - name: radicale
        image: apps:1
        command: [radicale, --config, /config/config]
        ports:
        - {containerPort: 5232}
        readinessProbe: {tcpSocket: {port: 5232}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: users, mountPath: /auth}
        - {name: data, mountPath: /data}
      volumes:
      - {name: config, configMap: {name: config}}
      - {name: users, secret: {secretName: users}}
      - {name: data, persistentVolumeClaim: {claimName: data}}
---
apiVersion: v1
kind: Service
metadata: {name: calendar}
spec: {selector: {app: calendar}, ports: [{port: 80, targetPort: 5232}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: calendar}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: calendar, port: {number: 80}}}
