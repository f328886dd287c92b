apiVersion: batch/v1
kind: CronJob
metadata: {name: backup}
spec:
  schedule: '* * * * *'
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: backup}}
        spec:
          restartPolicy: Never
          containers:
          - name: restic
            image: apps:1
            command:
            - sh
            - -ec
            - |
              restic backup --host site /srv
              restic forget --keep-last 5 --prune
            env:
            - {name: RESTIC_REPOSITORY, value: /backups/site}
            envFrom:
            - {secretRef: {name: restic}}
            resources: {requests: {cpu: 10m, memory: 32Mi}}
            volumeMounts:
            - {name: backups, mountPath: /backups}
            - {name: content, mountPath: /srv}
          volumes:
          - {name: backups, persistentVolumeClaim: {claimName: backups}}
          - {name: content, configMap: {name: content}}
