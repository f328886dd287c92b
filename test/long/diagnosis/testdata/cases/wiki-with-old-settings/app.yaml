apiVersion: v1
kind: Secret
metadata: {name: users}
stringData:
  auth: |
    editor:$apr1$k3Jd8sLq$Te9x9njhbAcuygoXgLa9e.
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pages}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: wiki}}
  template:
    metadata: {labels: {app: wiki}}
    spec:
      securityContext: {fsGroup: 33}
      containers:
      - name: dokuwiki
        image: apps:1
        command: [start-apache, /usr/share/dokuwiki]
        envFrom:
        - {configMapRef: {name: wiki-overrides, optional: true}}
        ports:
        - {containerPort: 80}
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 5, timeoutSeconds: 10}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        volumeMounts:
        - {name: pages, mountPath: /var/lib/dokuwiki/data/pages}
      volumes:
      - {name: pages, persistentVolumeClaim: {claimName: pages}}
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec: {selector: {app: wiki}, ports: [{port: 80, targetPort: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wiki
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: users
    nginx.ingress.kubernetes.io/proxy-buffer-size: 16k
    nginx.ingress.kubernetes.io/secure-backends: 'false'
    nginx.ingress.kubernetes.io/enable-opentracing: 'false'
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: wiki, port: {number: 80}}}
  tls:
  - {hosts: ['www.${NAMESPACE}.test'], secretName: tls}
