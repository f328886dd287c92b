# Controllers that keep a number of pods, old and new.
apiVersion: v1
kind: ReplicationController
metadata:
  name: chorus
  labels: {sings: loudly}
spec:
  replicas: 2
  template: # its labels are the selector
    metadata:
      name: singer
      labels: {sings: loudly}
    spec:
      containers:
      - {name: throat, image: "troupe-test:1", args: [serve, --text=la la]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: soloist} # one replica is what it gets
spec:
  selector: {sings: alone}
  template:
    metadata: {labels: {sings: alone}}
    spec:
      containers:
      - {name: throat, image: "troupe-test:1", args: [serve, --text=aria]}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  name: extras
  labels: {role: crowd}
spec:
  replicas: 3
  selector:
    matchLabels: {role: crowd}
    matchExpressions:
    - {key: costume, operator: In, values: [peasant, soldier]}
    - {key: lines, operator: DoesNotExist}
  template:
    metadata:
      labels: {role: crowd, costume: peasant}
    spec:
      containers:
      - {name: murmur, image: "troupe-test:1", args: [serve, --text=rhubarb]}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orchestra
  labels: {part: music}
  annotations:
    kubernetes.io/change-cause: "a second violin"
spec:
  replicas: 2
  minReadySeconds: 1
  revisionHistoryLimit: 3
  progressDeadlineSeconds: 120
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 50%, maxUnavailable: 0}
  selector: {matchLabels: {part: music}}
  template:
    metadata:
      labels: {part: music}
      annotations: {tuned-at: "440"}
    spec:
      containers:
      - {name: violin, image: "troupe-test:1", args: [serve, --text=A-minor]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: day-off}
spec:
  replicas: 0
  paused: true
  strategy: {type: Recreate}
  selector: {matchLabels: {part: nobody}}
  template:
    metadata: {labels: {part: nobody}}
    spec:
      containers: [{name: none, image: nginx}]
