# Services of every type in front of the same two servers, and a client that calls
# each of them by name.
apiVersion: apps/v1
kind: Deployment
metadata: {name: tickets}
spec:
  replicas: 2
  selector: {matchLabels: {app: tickets}}
  template:
    metadata: {labels: {app: tickets}}
    spec:
      containers:
      - name: counter
        image: troupe-test:1
        args: [serve, --text=Two for the balcony, --udp=8081]
        ports:
        - {name: http, containerPort: 8080}
        - {name: echo, containerPort: 8081, protocol: UDP}
---
apiVersion: v1
kind: Service
metadata:
  name: tickets
  labels: {app: tickets}
spec:
  selector: {app: tickets}
  ports:
  - {name: web, protocol: TCP, port: 80, targetPort: http}
  - {name: echo, protocol: UDP, port: 7, targetPort: echo}
---
apiVersion: v1
kind: Service
metadata: {name: tickets-by-number, namespace: default}
spec:
  selector: {app: tickets}
  ports:
  - port: 8080
---
apiVersion: v1
kind: Service
metadata: {name: tickets-outside}
spec:
  type: NodePort
  externalTrafficPolicy: Local
  selector: {app: tickets}
  ports:
  - {port: 80, targetPort: 8080, nodePort: 31580}
---
apiVersion: v1
kind: Service
metadata: {name: tickets-for-regulars}
spec:
  type: LoadBalancer
  selector: {app: tickets}
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 1800}}
  ports:
  - {port: 80, targetPort: http}
---
apiVersion: v1
kind: Service
metadata: {name: tickets-elsewhere}
spec:
  type: ExternalName
  externalName: tickets.example.com
---
# A Service without a selector, with manually managed endpoints.
apiVersion: v1
kind: Service
metadata: {name: tickets-by-mail}
spec:
  ports:
  - {name: post, port: 25}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: tickets-by-mail-1
  labels: {kubernetes.io/service-name: tickets-by-mail}
addressType: IPv4
ports:
- {name: post, port: 2525, protocol: TCP}
endpoints:
- addresses: [192.0.2.25]
  conditions: {ready: true}
---
apiVersion: v1
kind: Pod
metadata: {name: visitor}
spec:
  restartPolicy: OnFailure
  containers:
  - name: queue
    image: troupe-test:1
    command:
    - sh
    - -ec
    - |
      for at in tickets tickets-by-number:8080 tickets-outside.default tickets-for-regulars.default.svc.cluster.local; do
        page=$(troupe-test check http://$at/)
        echo "$at: ${page%%host:*}"
      done
      echo served four times
