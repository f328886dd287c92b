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
metadata: {name: blue}
spec:
  replicas: 2
  selector: {matchLabels: {app: blue}}
  template:
    metadata: {labels: {app: blue}}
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
metadata: {name: blue}
spec: {selector: {app: blue}, ports: [{port: 8080, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: green}
spec:
  replicas: 0
  selector: {matchLabels: {app: green}}
  template:
    metadata: {labels: {app: green}}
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
metadata: {name: green}
spec: {selector: {app: green}, ports: [{port: 8080, targetPort: 8080}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: haproxy}
data:
  haproxy.cfg: |
    global
      maxconn 200
      log stdout format raw daemon
    defaults
      mode http
      log global
      option httplog
      option dontlognull
      timeout connect 10s
      timeout client 90s
      timeout server 60s
    listen site
      bind :8080
      server blue blue:8080
      server green green:8080 check backup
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
      - name: haproxy
        image: apps:1
        command: [haproxy, -W, -f, /config/haproxy.cfg]
        ports:
        - {containerPort: 8080}
        readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: haproxy, mountPath: /config}
      volumes:
      - {name: haproxy, configMap: {name: haproxy}}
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
