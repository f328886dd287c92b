# A pod's hostname and name resolution.
apiVersion: v1
kind: Service
metadata: {name: cast}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {in: cast}
  ports:
  - port: 8080
    name: web
---
apiVersion: v1
kind: Pod
metadata:
  name: hero
  labels: {in: cast}
spec:
  hostname: hero
  subdomain: cast
  hostAliases:
  - ip: 127.0.0.9
    hostnames: [mirror, mirror.example.com]
  containers:
  - {name: voice, image: "troupe-test:1"}
---
apiVersion: v1
kind: Pod
metadata:
  name: villain
  labels: {in: cast}
spec:
  dnsPolicy: None
  dnsConfig:
    nameservers: [127.0.0.9]
    searches: [backstage.example.com]
    options: [{name: ndots, value: "1"}]
  containers:
  - {name: voice, image: "troupe-test:1"}
---
apiVersion: v1
kind: Pod
metadata: {name: critic}
spec:
  dnsPolicy: Default
  hostNetwork: true
  containers:
  - name: pen
    image: troupe-test:1
    args: [serve, --port=18477, --text=Hm.]
    ports: [{containerPort: 18477, hostPort: 18477}]
