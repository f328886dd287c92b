# Security contexts: users, groups and privileges.
apiVersion: v1
kind: Pod
metadata: {name: guest}
spec:
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsUser: 4711
    runAsGroup: 4712
    fsGroup: 4713
    supplementalGroups: [4714]
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  containers:
  - name: seat
    image: busybox
    args: [sleep, "3600"]
    securityContext:
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    volumeMounts:
    - {name: pocket, mountPath: /pocket}
  volumes:
  - name: pocket
    emptyDir: {medium: Memory, sizeLimit: 1Mi}
---
apiVersion: v1
kind: Pod
metadata: {name: rigger}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: ropes
    image: busybox
    args: [sleep, "3600"]
    securityContext:
      capabilities:
        add: ["NET_ADMIN", "SYS_TIME"]
---
apiVersion: v1
kind: Pod
metadata: {name: director}
spec:
  terminationGracePeriodSeconds: 1
  hostPID: true
  containers:
  - name: chair
    image: busybox
    args: [sleep, "3600"]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: accounts, mountPath: /machine/passwd, readOnly: true}
  volumes:
  - name: accounts
    hostPath: {path: /etc/passwd, type: File}
