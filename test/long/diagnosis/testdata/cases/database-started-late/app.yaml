apiVersion: v1
kind: Secret
metadata: {name: shop}
stringData:
  SECRET_KEY: 3f1c9a7be2d84605a1c7
  ADMIN_PASSWORD: maple-river-42
  DB_PASSWORD: cedar-stone-17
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
        command:
        - sh
        - -ec
        - |
          python3 migrate.py
          exec gunicorn wsgi --bind=:8000 --timeout=120 --access-logfile=-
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
