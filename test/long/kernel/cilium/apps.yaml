# The objects of the part cilium. The page /cgi-bin/peer shows the client's address.
apiVersion: v1
kind: ConfigMap
metadata: {name: pages}
data:
  peer: |
    #!/bin/sh
    printf '\nclient %s\n' "$REMOTE_ADDR"
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: web
      image: busybox
      imagePullPolicy: Never
      command: [httpd, -f, -p, "0.0.0.0:80", -h, /www]
      ports: [{containerPort: 80, hostPort: 8080}]
      readinessProbe: {tcpSocket: {port: 80}, timeoutSeconds: 5}
      volumeMounts: [{name: pages, mountPath: /www/cgi-bin}]
  volumes: [{name: pages, configMap: {name: pages, defaultMode: 0755}}]
---
apiVersion: v1
kind: Pod
metadata: {name: client, labels: {app: client}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: client, image: busybox, imagePullPolicy: Never, command: [sleep, "86400"]}]
---
apiVersion: v1
kind: Pod
metadata: {name: stranger}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: stranger, image: busybox, imagePullPolicy: Never, command: [sleep, "86400"]}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  clusterIP: 10.96.0.80
  selector: {app: web}
  ports: [{port: 80, nodePort: 30080}]
---
apiVersion: v1
kind: Service
metadata: {name: balanced}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 81, targetPort: 80}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
    - host: web.example
      http:
        paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]
