# A deployment. season-2.json is the same one later on: another image, fewer pods.
apiVersion: apps/v1
kind: Deployment
metadata: {name: billboard}
spec:
  selector:
    matchLabels: &billboard {hangs: outside, lit: "yes"}
  template:
    metadata:
      labels: *billboard
    spec:
      containers:
      - image: nginx:1.26
        name: web
        ports:
        - {name: http, containerPort: 80}
  replicas: 3
