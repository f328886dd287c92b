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
        root /usr/share/dokuwiki;
        index doku.php;
        location ~ \.php$ {
          include /etc/nginx/fastcgi_params;
          fastcgi_param SCRIPT_FILENAME /var/www/html$fastcgi_script_name;
          fastcgi_pass 127.0.0.1:9000;
        }
      }
    }
---
apiVersion: v1
kind: ConfigMap
metadata: {name: php}
data:
  fpm.conf: |
    [global]
    error_log = /proc/self/fd/2
    [www]
    user = www-data
    listen = 9000
    pm = static
    pm.max_children = 2
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  replicas: 1
  selector: {matchLabels: {app: wiki}}
  template:
    metadata: {labels: {app: wiki}}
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
      - name: php
        image: apps:1
        command: [php-fpm8.2, -F, -y, /config/fpm.conf]
        ports:
        - {containerPort: 9000}
        readinessProbe: {tcpSocket: {port: 9000}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: php, mountPath: /config}
      volumes:
      - {name: nginx, configMap: {name: nginx}}
      - {name: php, configMap: {name: php}}
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec: {selector: {app: wiki}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wiki}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: wiki, port: {number: 80}}}
