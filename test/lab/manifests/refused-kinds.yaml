# Less common kinds, with an unknown kind, a removed API version and an invalid schedule.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dressing-room}
spec:
  serviceName: dressing-room
  replicas: 2
  selector: {matchLabels: {mirror: lit}}
  template:
    metadata: {labels: {mirror: lit}}
    spec:
      containers:
      - {name: mirror, image: nginx, volumeMounts: [{name: drawer, mountPath: /drawer}]}
  volumeClaimTemplates:
  - metadata: {name: drawer}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 200Mi}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: fire-watch, namespace: default, labels: {wears: helmet}}
spec:
  selector: {matchLabels: {wears: helmet}}
  template:
    metadata: {labels: {wears: helmet}}
    spec:
      containers: [{name: bucket, image: busybox}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: build-the-set}
spec:
  backoffLimit: 2
  template:
    spec:
      restartPolicy: Never
      containers: [{name: hammer, image: busybox, command: [echo, bang]}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: sweep}
spec:
  schedule: "30 23 * * 2-7"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers: [{name: broom, image: busybox, command: [echo, swish]}]
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: more-extras}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: ReplicaSet, name: extras}
  minReplicas: 2
  maxReplicas: 40
  targetCPUUtilizationPercentage: 75
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: attic, labels: {smells-of: dust}}
spec:
  storageClassName: wooden
  capacity: {storage: 5Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /srv/attic}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: old-costumes}
spec:
  storageClassName: wooden
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 500Mi}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: portions, namespace: default}
spec:
  limits:
  - type: Container
    min: {cpu: 10m, memory: 8Mi}
    max: {cpu: "2", memory: 2Gi}
    default: {cpu: 300m, memory: 128Mi}
    defaultRequest: {cpu: 20m, memory: 32Mi}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: budget}
spec:
  hard: {requests.cpu: "8", limits.memory: 16Gi, pods: "50"}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: star}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reads-lines}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: foyer}
spec:
  defaultBackend: {service: {name: tickets, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: quiet-please}
spec:
  podSelector: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: the-show-goes-on}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: tickets}}
---
apiVersion: extensions/v1beta1
kind: Deployment
metadata: {name: revival}
spec:
  template:
    metadata: {labels: {from: "2016"}}
    spec:
      containers: [{name: web, image: nginx}]
---
apiVersion: example.com/v1
kind: Umbrella
metadata: {name: lost}
---
apiVersion: v1
kind: Pod
metadata: {name: wardrobe}
spec:
  containers:
  - name: rail
    image: nginx
    volumeMounts: [{name: costumes, mountPath: /costumes}]
  volumes:
  - name: costumes
    persistentVolumeClaim: {claimName: old-costumes}
  - name: hats
    nfs: {server: hatter.example.com, path: /hats}
