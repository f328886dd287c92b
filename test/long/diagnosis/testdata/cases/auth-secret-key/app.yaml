apiVersion: apps/v1
kind: Deployment
metadata: {name: pushgateway}
spec:
  replicas: 1
  selector: {matchLabels: {app: pushgateway}}
  template:
    metadata: {labels: {app: pushgateway}}
    spec:
      containers:
      - name: pushgateway
        image: apps:1
        command: [prometheus-pushgateway, --persistence.file=]
        ports:
        - {containerPort: 9091}
        readinessProbe: {httpGet: {path: /-/ready, port: 9091}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
---
apiVersion: v1
kind: Service
metadata: {name: pushgateway}
spec: {selector: {app: pushgateway}, ports: [{port: 80, targetPort: 9091}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: pushgateway}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: pushgateway, port: {number: 80}}}
