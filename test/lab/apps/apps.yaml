# A Go template; apps.go has its parameters.
apiVersion: v1
kind: Namespace
metadata: {name: ordinary}
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {type: NodePort, selector: {app: site}, ports: [{port: 80, nodePort: {{.SitePort}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      terminationGracePeriodSeconds: 75
      containers:
      - name: nginx
        image: nginx:stable
        resources: {requests: {cpu: 50m}, limits: {cpu: 200m}}
        readinessProbe: &probe
          exec:
            command: [bash, -c, 'exec 3<>/dev/tcp/127.0.0.1/80; printf "GET / HTTP/1.0\n\n" >&3; grep -q "200 OK" <&3']
          timeoutSeconds: 5
        livenessProbe: *probe
        lifecycle: {preStop: {exec: {command: [sleep, "60"]}}}
        volumeMounts: [{name: zone, mountPath: /etc/localtime}]
      volumes: [{name: zone, hostPath: {path: "{{.HostFile}}", type: FileOrCreate}}]
{{- range $name, $size := .Claims}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{$name}}
  {{- if $.Failover}}
  annotations: {troupe.sh/copy-schedule: "@every 15s", troupe.sh/failover-after: 1s, troupe.sh/failover-max-age: 1h}
  {{- end}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: {{$size}}}}}
{{- end}}
---
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      containers:
      - name: postgres
        image: postgres:15
        env: [{name: POSTGRES_PASSWORD, value: example}]
        resources: {requests: {memory: 128Mi}}
        readinessProbe: {exec: {command: [pg_isready, -h, localhost, -U, postgres]}, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: postgres}}]
---
# Like most pools, these connections have no timeout for queries. They are opened again only after an error.
apiVersion: apps/v1
kind: Deployment
metadata: {name: pool}
spec:
  replicas: 0
  selector: {matchLabels: {app: pool}}
  template:
    metadata: {labels: {app: pool}}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: postgres}}}}
      containers:
      - name: psql
        image: postgres:15
        command:
        - bash
        - -c
        - |
          report() { { printf 'GET /%s HTTP/1.0\r\n\r\n' "$1" >&0; read -t 5; } <>/dev/tcp/{{.Recorder.Addr}}/{{.Recorder.Port}}; }
          session() {
            psql -Atq -v ON_ERROR_STOP=1 'host=postgres user=postgres password=example connect_timeout=5' <<'SQL'
          create table if not exists orders (microsecond bigint);
          insert into orders values (extract(epoch from clock_timestamp()) * 1e6) returning microsecond \watch 2
          SQL
          }
          for connection in $(seq {{.Connections}}); do
            while sleep 1; do
              session | while read row; do [ -z "$row" ] || report row/$connection/$row; done
              report disconnected
            done &
          done
          trap exit TERM INT; wait
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}, annotations: {troupe.sh/max-restart-backoff: 5s}}
    spec:
      containers:
      - name: worker
        image: busybox:1.28
        command:
        - sh
        - -c
        - |
          report() { until timeout 5 wget -qO- http://{{.Recorder}}/$1; do sleep 1; done; }
          trap 'exit 1' TERM
          read job </proc/sys/kernel/random/uuid
          report started/$job
          sleep 15 & wait $!
          report finished/$job
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: singleton}
spec:
  selector: {matchLabels: {app: singleton}}
  template:
    metadata:
      labels: {app: singleton}
      annotations: {troupe.sh/at-most-once: "{{.Failover}}"}
    spec:
      containers:
      - name: main
        image: busybox:1.28
        command:
        - sh
        - -c
        - |
          trap exit TERM
          read since _ </proc/uptime
          while read now _ </proc/uptime; do timeout 5 wget -qO- http://{{.Recorder}}/ran/$since/$now; sleep 2; done
      - name: sidecar
        image: busybox:1.28
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        command:
        - sh
        - -c
        - |
          trap exit TERM
          until [ "$(timeout 5 wget -qO- http://{{.Recorder}}/sidecar-crashes-on)" = $NODE ]; do sleep 10 & wait $!; done
          exit 1
---
apiVersion: v1
kind: Service
metadata: {name: uploads}
spec: {type: NodePort, selector: {app: uploads}, ports: [{port: 8080, nodePort: {{.UploadsPort}}}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: uploads}
spec: {minAvailable: 1, selector: {matchLabels: {app: uploads}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: uploads}
spec:
  replicas: 2
  selector: {matchLabels: {app: uploads}}
  template:
    metadata: {labels: {app: uploads}}
    spec:
      containers:
      - name: httpd
        image: busybox:1.28
        command: [sh, -c, {{printf "%q" .FileServer}}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: files, mountPath: /files}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: uploads}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: exporter}
spec:
  selector: {matchLabels: {app: exporter}}
  template:
    metadata: {labels: {app: exporter}}
    spec:
      hostNetwork: true
      containers:
      - name: httpd
        image: busybox:1.28
        command: [sh, -c, 'hostname >/tmp/index.html; trap exit TERM; httpd -f -p {{.ExporterPort}} -h /tmp & wait']
