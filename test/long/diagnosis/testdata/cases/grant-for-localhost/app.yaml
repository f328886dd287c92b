apiVersion: v1
kind: Secret
metadata: {name: mariadb-init}
stringData:
  init.sql: |
    CREATE DATABASE IF NOT EXISTS blog;
    GRANT ALL ON blog.* TO 'blog'@'localhost' IDENTIFIED BY 'cedar-stone-17';
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: mariadb-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 160Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: mariadb}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: mariadb}}
  template:
    metadata: {labels: {app: mariadb}}
    spec:
      containers:
      - name: mariadb
        image: apps:1
        command: [start-mariadb]
        ports:
        - {containerPort: 3306}
        readinessProbe: {exec: {command: [mariadb-admin, ping]}, periodSeconds: 10, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: mariadb-data, mountPath: /var/lib/mysql}
        - {name: mariadb-init, mountPath: /initdb}
      volumes:
      - {name: mariadb-data, persistentVolumeClaim: {claimName: mariadb-data}}
      - {name: mariadb-init, secret: {secretName: mariadb-init}}
---
apiVersion: v1
kind: Service
metadata: {name: mariadb}
spec: {selector: {app: mariadb}, ports: [{port: 3306, targetPort: 3306}]}
---
apiVersion: v1
kind: Secret
metadata: {name: blog}
stringData: {WORDPRESS_DB_PASSWORD: cedar-stone-17}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: blog}
spec:
  replicas: 1
  selector: {matchLabels: {app: blog}}
  template:
    metadata: {labels: {app: blog}}
    spec:
      containers:
      - name: wordpress
        image: apps:1
        command: [start-apache, /usr/share/wordpress]
        env:
        - {name: WORDPRESS_DB_HOST, value: mariadb}
        - {name: WORDPRESS_DB_NAME, value: blog}
        - {name: WORDPRESS_DB_USER, value: blog}
        envFrom:
        - {secretRef: {name: blog}}
        ports:
        - {containerPort: 80}
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: blog}
spec: {selector: {app: blog}, ports: [{port: 80, targetPort: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: blog}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: blog, port: {number: 80}}}
