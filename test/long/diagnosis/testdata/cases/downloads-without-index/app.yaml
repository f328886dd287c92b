apiVersion: v1
kind: ConfigMap
metadata: {name: files}
data:
  release-7.json: |
    {"version": 7}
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
metadata: {name: downloads}
spec:
  replicas: 1
  selector: {matchLabels: {app: downloads}}
  template:
    metadata: {labels: {app: downloads}}
    spec:
      containers:
      - name: nginx
        image: apps:1
        command: [nginx, -e, stderr, -c, /config/nginx.conf]
        ports:
        - {containerPort: 80}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: nginx, mountPath: /config}
        - {name: files, mountPath: /srv}
      volumes:
      - {name: nginx, configMap: {name: nginx}}
      - {name: files, configMap: {name: files}}
---
apiVersion: v1
kind: Service
metadata: {name: downloads}
spec: {selector: {app: downloads}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: downloads}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: downloads, port: {number: 80}}}
