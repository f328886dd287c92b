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
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  nginx.conf: |
    daemon off;
    user www-data;
    error_log stderr;
    events {}
    http {
      include /etc/nginx/mime.types;
      access_log /dev/stdout;
      server {
        listen 8080;
        root /srv;
      }
    }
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
      - name: nginx
        image: apps:1
        command: [nginx, -e, stderr, -c, /config/nginx.conf]
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        ports:
        - {containerPort: 8080}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: nginx, mountPath: /config}
        - {name: content, mountPath: /srv}
      volumes:
      - {name: nginx, configMap: {name: nginx}}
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
