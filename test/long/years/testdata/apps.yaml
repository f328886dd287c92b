apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: backed-up}
provisioner: troupe.sh/local
volumeBindingMode: WaitForFirstConsumer
parameters: {backupSchedule: "@daily", backupKeep: "2", keepDeleted: 10s}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: diary}
spec:
  storageClassName: backed-up
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
---
# The app on the small disk. It gets the new images, and its volume gets a line for each step.
apiVersion: apps/v1
kind: Deployment
metadata: {name: diary}
spec:
  revisionHistoryLimit: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: diary}}
  template:
    metadata: {labels: {app: diary}}
    spec:
      nodeSelector: {kubernetes.io/hostname: worker}
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: troupe-test:1
        volumeMounts: [{name: diary, mountPath: /data}]
      volumes: [{name: diary, persistentVolumeClaim: {claimName: diary}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: "@daily"
  timeZone: UTC
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 2
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: job, image: "troupe-test:1", command: ["true"]}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: ci}
---
apiVersion: v1
kind: Secret
metadata:
  name: ci
  annotations: {kubernetes.io/service-account.name: ci}
type: kubernetes.io/service-account-token
