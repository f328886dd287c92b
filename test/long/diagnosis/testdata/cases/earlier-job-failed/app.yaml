apiVersion: v1
kind: Secret
metadata: {name: dump}
stringData: {PGPASSWORD: cedar-stone-17}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: dumps}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: dump}
spec:
  schedule: '* * * * *'
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: dump}}
        spec:
          restartPolicy: Never
          containers:
          - name: dump
            image: apps:1
            command:
            - sh
            - -ec
            - |
              pg_dump -h postgres -U shop -f /dumps/shop.sql shop
              grep "dump complete" /dumps/shop.sql
            envFrom:
            - {secretRef: {name: dump}}
            resources: {requests: {cpu: 10m, memory: 32Mi}}
            volumeMounts:
            - {name: dumps, mountPath: /dumps}
          volumes:
          - {name: dumps, persistentVolumeClaim: {claimName: dumps}}
