apiVersion: v1
kind: Secret
metadata: {name: shop}
stringData: {SECRET_KEY: 3f1c9a7be2d84605a1c7, ADMIN_PASSWORD: maple-river-42}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shop-data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      initContainers:
      - name: migrate
        image: apps:1
        command: [python3, migrate.py]
        workingDir: /opt/shop
        env:
        - {name: DJANGO_SETTINGS_MODULE, value: settings}
        envFrom:
        - {secretRef: {name: shop}}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: shop-data, mountPath: /data}
      containers:
      - name: shop
        image: apps:1
        command: [gunicorn, wsgi, '--bind=:8000', --timeout=120, --access-logfile=-]
        workingDir: /opt/shop
        env:
        - {name: DJANGO_SETTINGS_MODULE, value: settings}
        - {name: SERVE_STATIC, value: 'true'}
        envFrom:
        - {secretRef: {name: shop}}
        ports:
        - {containerPort: 8000}
        readinessProbe: {httpGet: {path: /healthz, port: 8000}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
        volumeMounts:
        - {name: shop-data, mountPath: /data}
      volumes:
      - {name: shop-data, persistentVolumeClaim: {claimName: shop-data}}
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
