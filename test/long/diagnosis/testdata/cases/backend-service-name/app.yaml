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
metadata: {name: wiki}
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: wiki-dokuwiki, port: {number: 80}}}
