apiVersion: v1
kind: ConfigMap
metadata: {name: caddy}
data:
  Caddyfile: |
    {
      admin off
      auto_https off
    }
    :8080 {
      root * /srv
      file_server
      log
    }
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
metadata: {name: site}
spec:
  replicas: 1
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      containers:
      - name: caddy
        image: apps:1
        command: [caddy, run, --config, /config/Caddyfile, --adapter, caddyfile]
        ports:
        - {containerPort: 8080}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: caddy, mountPath: /config}
        - {name: content, mountPath: /srv}
      volumes:
      - {name: caddy, configMap: {name: caddy}}
      - {name: content, configMap: {name: content}}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: site}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: site, port: {number: 80}}}
---
apiVersion: v1
kind: Service
metadata: {name: search}
spec: {selector: {app: search}, ports: [{port: 7700, targetPort: 7700}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: links}
spec:
  schedule: 0 4 * * *
  concurrencyPolicy: Forbid
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: links}}
        spec:
          restartPolicy: Never
          containers:
          - name: curl
            image: apps:1
            command: [curl, -fsS, 'http://site/']
            resources: {requests: {cpu: 10m, memory: 32Mi}}
