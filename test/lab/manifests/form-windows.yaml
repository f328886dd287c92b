# Written on Windows: a byte order mark, and lines that end in CR LF.
apiVersion: v1
kind: ConfigMap
metadata:
  name: letter
data:
  text: |
    Dear troupe,
    you were wonderful.
---
apiVersion: v1
kind: Pod
metadata:
  name: post-office
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: sorting
    image: busybox
    args: ["sleep", "3600"]
    env:
    - name: LETTER
      valueFrom:
        configMapKeyRef:
          name: letter
          key: text
