# Common mistakes, one per object.
apiVersion: v1
kind: Pod
metadata: {name: misspelt}
spec:
  containers:
  - {name: web, image: nginx, imagePullPolice: Never}
---
apiVersion: v1
kind: Pod
metadata: {name: quoted-port}
spec:
  containers:
  - {name: web, image: nginx, ports: [{containerPort: "80"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: bare-number}
spec:
  containers:
  - {name: web, image: nginx, env: [{name: SEATS, value: 240}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: bare-word}
data: {sold-out: no}
---
apiVersion: v1
kind: Pod
metadata: {name: Big_Letters}
spec:
  containers: [{name: web, image: nginx}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-image}
spec:
  containers: [{name: web}]
---
apiVersion: v1
kind: Pod
metadata: {name: more-than-the-limit}
spec:
  containers:
  - name: web
    image: nginx
    resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}
---
apiVersion: v1
kind: Pod
metadata: {name: no-such-volume}
spec:
  containers:
  - {name: web, image: nginx, volumeMounts: [{name: trunk, mountPath: /trunk}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: selects-others}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: wed}}
    spec:
      containers: [{name: web, image: nginx}]
---
apiVersion: v1
kind: Service
metadata: {name: nameless-ports}
spec:
  ports: [{port: 80}, {port: 443}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: nowhere, namespace: not-there}
