apiVersion: v1
kind: Secret
metadata: {name: postgres-init}
stringData:
  init.sql: |
    CREATE USER shop PASSWORD 'cedar-stone-17';
    CREATE DATABASE shop OWNER shop;
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: postgres-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 128Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: postgres}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      containers:
      - name: postgres
        image: apps:1
        command: [start-postgres]
        env:
        - {name: PGDATA, value: /data/pg}
        ports:
        - {containerPort: 5432}
        readinessProbe:
          exec: {command: [/usr/lib/postgresql/15/bin/pg_isready, -h, 127.0.0.1]}
          periodSeconds: 10
          timeoutSeconds: 10
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: postgres-data, mountPath: /data}
        - {name: postgres-init, mountPath: /initdb}
      volumes:
      - {name: postgres-data, persistentVolumeClaim: {claimName: postgres-data}}
      - {name: postgres-init, secret: {secretName: postgres-init}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {selector: {app: postgres}, ports: [{port: 5432, targetPort: 5432}]}
---
apiVersion: v1
kind: Secret
metadata: {name: shop}
stringData:
  SECRET_KEY: 3f1c9a7be2d84605a1c7
  ADMIN_PASSWORD: maple-river-42
  DB_PASSWORD: cedar-stone-17
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  backoffLimit: 1
  template:
    metadata: {labels: {app: migrate}}
    spec:
      restartPolicy: Never
      initContainers:
      - name: wait
        image: apps:1
        command: [sh, -ec, until /usr/lib/postgresql/15/bin/pg_isready -h postgres -U shop; do sleep 2; done]
        resources: {requests: {cpu: 10m, memory: 32Mi}}
      containers:
      - name: migrate
        image: apps:1
        command: [python3, migrate.py]
        workingDir: /opt/shop
        env:
        - {name: DJANGO_SETTINGS_MODULE, value: settings}
        - {name: DB_HOST, value: postgres}
        - {name: DB_NAME, value: shop}
        - {name: DB_USER, value: shop}
        envFrom:
        - {secretRef: {name: shop}}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 1
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - name: shop
        image: apps:1
        command: [gunicorn, wsgi, '--bind=:8000', --timeout=120, --access-logfile=-]
        workingDir: /opt/shop
        env:
        - {name: DJANGO_SETTINGS_MODULE, value: settings}
        - {name: DB_HOST, value: postgres}
        - {name: DB_NAME, value: shop}
        - {name: DB_USER, value: shop}
        - {name: SERVE_STATIC, value: 'true'}
        envFrom:
        - {secretRef: {name: shop}}
        ports:
        - {containerPort: 8000}
        readinessProbe: {httpGet: {path: /healthz, port: 8000}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: shop, port: {number: 80}}}
