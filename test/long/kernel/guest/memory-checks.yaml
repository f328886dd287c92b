# The objects with which the part memory checks containers and starts the agent's helper processes.
# A pod becomes ready only if its init container, its app and its probe all pass the check.
apiVersion: v1
kind: ConfigMap
metadata: {name: check}
data:
  host-setting: |
    grep -q '^THP_enabled:.1$' /proc/self/status && ! env | grep GODEBUG
---
apiVersion: v1
kind: Pod
metadata:
  name: plain
  annotations:
    troupe.sh/before-backup: touch /tmp/hook-started; while [ -e /tmp/hook-started ]; do sleep 1; done
spec:
  initContainers:
    - name: init
      image: busybox:1.28
      command: [sh, /check/host-setting]
      volumeMounts: [{name: check, mountPath: /check}]
  containers:
    - name: app
      image: busybox:1.28
      command: [sh, -c, sh /check/host-setting && exec sleep 86400]
      readinessProbe: {exec: {command: [sh, /check/host-setting]}, timeoutSeconds: 10}
      volumeMounts: [{name: check, mountPath: /check}, {name: data, mountPath: /data}]
  volumes: [{name: check, configMap: {name: check}}, {name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Pod
metadata: {name: host-pid}
spec:
  hostPID: true
  initContainers:
    - name: init
      image: busybox:1.28
      command: [sh, /check/host-setting]
      volumeMounts: [{name: check, mountPath: /check}]
  containers:
    - name: app
      image: busybox:1.28
      command: [sh, -c, sh /check/host-setting && exec sleep 86400]
      readinessProbe: {exec: {command: [sh, /check/host-setting]}, timeoutSeconds: 10}
      volumeMounts: [{name: check, mountPath: /check}]
  volumes: [{name: check, configMap: {name: check}}]
---
apiVersion: v1
kind: Pod
metadata: {name: shared-pid}
spec:
  shareProcessNamespace: true
  initContainers:
    - name: init
      image: busybox:1.28
      command: [sh, /check/host-setting]
      volumeMounts: [{name: check, mountPath: /check}]
  containers:
    - name: app
      image: busybox:1.28
      command: [sh, -c, sh /check/host-setting && exec sleep 86400]
      readinessProbe: {exec: {command: [sh, /check/host-setting]}, timeoutSeconds: 10}
      volumeMounts: [{name: check, mountPath: /check}]
  volumes: [{name: check, configMap: {name: check}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  defaultBackend:
    service: {name: web, port: {number: 80}}
