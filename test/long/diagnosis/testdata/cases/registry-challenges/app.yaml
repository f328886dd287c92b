apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  config.yml: |
    version: 0.1
    storage:
      filesystem: {rootdirectory: /data}
    http: {addr: ":5000"}
    auth:
      htpasswd: {realm: images, path: /auth/htpasswd}
---
apiVersion: v1
kind: Secret
metadata: {name: users}
stringData:
  htpasswd: |
    ci:$2y$05$Qm7vXk2pLw9sDf4hJt6bNemvUOkWkK/srJLK5u2evmDb/mok3tUHm
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: images}
spec:
  replicas: 1
  selector: {matchLabels: {app: images}}
  template:
    metadata: {labels: {app: images}}
    spec:
      containers:
      - name: registry
        image: apps:1
        command: [docker-registry, serve, /config/config.yml]
        ports:
        - {containerPort: 5000}
        readinessProbe: {httpGet: {path: /, port: 5000}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: data, mountPath: /data}
        - {name: users, mountPath: /auth}
      volumes:
      - {name: config, configMap: {name: config}}
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: users, secret: {secretName: users}}
---
apiVersion: v1
kind: Service
metadata: {name: images}
spec: {selector: {app: images}, ports: [{port: 80, targetPort: 5000}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: images}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: images, port: {number: 80}}}
