apiVersion: v1
kind: ConfigMap
metadata: {name: mosquitto}
data:
  mosquitto.conf: |
    allow_anonymous true
    listener 1883
    listener 9001
    protocol websockets
    socket_domain ipv4
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: broker}
spec:
  replicas: 1
  selector: {matchLabels: {app: broker}}
  template:
    metadata: {labels: {app: broker}}
    spec:
      containers:
      - name: mosquitto
        image: apps:1
        command: [mosquitto, -c, /config/mosquitto.conf]
        ports:
        - {containerPort: 9001}
        readinessProbe: {tcpSocket: {port: 9001}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: mosquitto, mountPath: /config}
      volumes:
      - {name: mosquitto, configMap: {name: mosquitto}}
---
apiVersion: v1
kind: Service
metadata: {name: broker}
spec: {selector: {app: broker}, ports: [{port: 9001, targetPort: 9001}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: content}
data:
  index.html: |
    <!doctype html>
    <h1>Sensors</h1>
    <script>new WebSocket("ws://" + location.host + "/mqtt", "mqtt")</script>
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
        location /mqtt {
          proxy_pass http://broker:9001;
          proxy_set_header Host $host;
        }
      }
    }
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dashboard}
spec:
  replicas: 1
  selector: {matchLabels: {app: dashboard}}
  template:
    metadata: {labels: {app: dashboard}}
    spec:
      containers:
      - name: nginx
        image: apps:1
        command: [nginx, -e, stderr, -c, /config/nginx.conf]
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
metadata: {name: dashboard}
spec: {selector: {app: dashboard}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: dashboard}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: dashboard, port: {number: 80}}}
