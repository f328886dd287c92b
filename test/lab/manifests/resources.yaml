# Resource quantities in common notations, and the QoS classes that follow
# from them. The namespace comes first: the pods are in it.
apiVersion: v1
kind: Namespace
metadata:
  name: workshop
  labels: {noise: allowed}
---
apiVersion: v1
kind: Pod
metadata: {name: anvil, namespace: workshop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: iron
    image: troupe-test:1
    args: [memory, 40Mi]
    resources:
      requests: {cpu: 0.1, memory: 96Mi}
      limits: {cpu: "0.1", memory: 100663296}
---
apiVersion: v1
kind: Pod
metadata: {name: lathe, namespace: workshop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: motor
    image: busybox
    args: [sleep, "3600"]
    resources:
      requests:
        cpu: 50m
        memory: 8M
      limits:
        cpu: 1
        memory: 64e6
---
apiVersion: v1
kind: Pod
metadata: {name: broom, namespace: workshop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: handle, image: busybox, args: [sleep, "3600"], imagePullPolicy: IfNotPresent}
