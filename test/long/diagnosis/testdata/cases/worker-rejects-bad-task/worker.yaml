apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  replicas: 1
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      containers:
      - name: rq
        image: apps:1
        command: [rq, worker, --url, 'redis://redis', invoices]
        workingDir: /opt/shop
        resources: {requests: {cpu: 10m, memory: 32Mi}}
