apiVersion: v1
kind: ConfigMap
metadata: {name: mosquitto}
data:
  mosquitto.conf: |
    listener 1883
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: broker}
spec:
  replicas: 1
  selector: {matchLabels: {app: broker}}
  template:
    metadata: {labels: {app: broker}}
    spec:
      containers:
      - name: mosquitto
        image: apps:1
        command: [mosquitto, -c, /config/mosquitto.conf]
        ports:
        - {containerPort: 1883}
        readinessProbe: {tcpSocket: {port: 1883}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: mosquitto, mountPath: /config}
      volumes:
      - {name: mosquitto, configMap: {name: mosquitto}}
---
apiVersion: v1
kind: Service
metadata: {name: broker}
spec: {selector: {app: broker}, ports: [{port: 1883, targetPort: 1883}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: recorder}
spec:
  replicas: 1
  selector: {matchLabels: {app: recorder}}
  template:
    metadata: {labels: {app: recorder}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
      - name: recorder
        image: apps:1
        command: [sh, -ec, while true; do mosquitto_sub -h broker -t 'sensors/#' -v || sleep 5; done]
        resources: {requests: {cpu: 10m, memory: 32Mi}}
