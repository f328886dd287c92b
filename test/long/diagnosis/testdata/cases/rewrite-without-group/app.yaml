apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data:
  alertmanager.yml: |
    route: {receiver: dashboard}
    receivers: [{name: dashboard}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: alerts}
spec:
  replicas: 1
  selector: {matchLabels: {app: alerts}}
  template:
    metadata: {labels: {app: alerts}}
    spec:
      containers:
      - name: alertmanager
        image: apps:1
        command: [prometheus-alertmanager, --config.file=/config/alertmanager.yml, --storage.path=/data, --cluster.listen-address=]
        ports:
        - {containerPort: 9093}
        readinessProbe: {httpGet: {path: /-/ready, port: 9093}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: data, mountPath: /data}
      volumes:
      - {name: config, configMap: {name: config}}
      - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: alerts}
spec: {selector: {app: alerts}, ports: [{port: 80, targetPort: 9093}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: alerts, annotations: {nginx.ingress.kubernetes.io/rewrite-target: /$1}}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: alerts, port: {number: 80}}}
