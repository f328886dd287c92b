# Node selection by current and deprecated labels, and tolerations.
apiVersion: v1
kind: Pod
metadata: {name: spotlight}
spec:
  nodeSelector:
    stage: main
    kubernetes.io/os: linux
    beta.kubernetes.io/os: linux
  tolerations:
  - {key: draughty, operator: Exists, effect: NoSchedule}
  - {key: reserved-for, operator: Equal, value: lighting, effect: NoExecute, tolerationSeconds: 600}
  - key: node-role.kubernetes.io/master
    effect: NoSchedule
  containers:
  - name: lamp
    image: nginx
    imagePullPolicy: IfNotPresent
---
apiVersion: v1
kind: Pod
metadata: {name: piano}
spec:
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - matchExpressions:
          - {key: stage, operator: In, values: [main, rehearsal]}
          - {key: stairs, operator: DoesNotExist}
          - {key: beta.kubernetes.io/arch, operator: Exists}
          - {key: kubernetes.io/os, operator: NotIn, values: [windows]}
  tolerations:
  - operator: Exists
  containers:
  - {name: strings, image: nginx, imagePullPolicy: Never}
---
# No node matches this pod.
apiVersion: v1
kind: Pod
metadata: {name: elephant}
spec:
  nodeSelector: {stage: circus}
  containers:
  - {name: trunk, image: nginx}
