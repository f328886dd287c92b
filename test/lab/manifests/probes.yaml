# Probes of each kind; then one that fails and has its container restarted, and one
# that keeps its pod out of service.
apiVersion: v1
kind: Pod
metadata: {name: footlights}
spec:
  containers:
  - name: lamps
    image: troupe-test:1
    args: [serve, --delay=2s, "--text=lit"]
    ports:
    - {name: http, containerPort: 8080, protocol: TCP}
    startupProbe:
      httpGet: {port: http}
      periodSeconds: 1
      failureThreshold: 30
    readinessProbe:
      httpGet:
        path: /bright?enough=yes
        port: http
        scheme: HTTP
      periodSeconds: 1
      successThreshold: 2
      timeoutSeconds: 2
    livenessProbe:
      httpGet:
        path: /
        port: 8080
        httpHeaders:
        - {name: X-Asked-By, value: stage-manager}
      initialDelaySeconds: 1
---
apiVersion: v1
kind: Pod
metadata: {name: telephone}
spec:
  containers:
  - name: line
    image: redis:7
    readinessProbe:
      tcpSocket: {port: 6379}
      initialDelaySeconds: 1
      periodSeconds: 1
    livenessProbe:
      tcpSocket: {port: 6379}
      periodSeconds: 5
---
apiVersion: v1
kind: Pod
metadata: {name: ledger}
spec:
  containers:
  - name: etcd
    image: etcd:3
    command: [etcd, --data-dir=/tmp/ledger, --listen-client-urls=http://0.0.0.0:2379, --advertise-client-urls=http://127.0.0.1:2379]
    readinessProbe:
      grpc: {port: 2379}
      periodSeconds: 1
    livenessProbe:
      grpc:
        port: 2379
        service: ""
      initialDelaySeconds: 10
---
apiVersion: v1
kind: Pod
metadata: {name: candle}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: wick
    image: busybox
    command: [sh, -c, "touch /tmp/flame; sleep 4; rm /tmp/flame; sleep 600"]
    livenessProbe:
      exec:
        command: [test, -e, /tmp/flame]
      initialDelaySeconds: 1
      periodSeconds: 1
      failureThreshold: 2
---
apiVersion: v1
kind: Pod
metadata: {name: understudy}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: waits
    image: busybox
    args: [sleep, "600"]
    readinessProbe:
      exec: {command: ["false"]}
      periodSeconds: 1
