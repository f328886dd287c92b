# Objects that the API accepts with a warning.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: first-class}
value: 1000
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: star}
---
apiVersion: v1
kind: Pod
metadata: {name: diva}
spec:
  serviceAccountName: star
  priorityClassName: first-class
  securityContext: {fsGroupChangePolicy: OnRootMismatch}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {role: diva}}}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {role: diva}}}
  containers:
  - name: voice
    image: nginx
    resources: {limits: {ephemeral-storage: 1Gi}}
    volumeMounts: [{name: flowers, mountPath: /flowers}]
  volumes:
  - name: flowers
    emptyDir: {sizeLimit: 100Mi}
---
apiVersion: v1
kind: Service
metadata: {name: diva}
spec:
  type: LoadBalancer
  loadBalancerIP: 192.0.2.1
  selector: {role: diva}
  ports: [{port: 80}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: fan-mail}
subsets:
- addresses: [{ip: 192.0.2.26}]
  ports: [{port: 25}]
