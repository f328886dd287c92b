# The test adds the objects of "troupe manifest k3s".
# note: the PVCs request 2Gi
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: main, image: "web:1"}]
  serviceName: db
  volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {traefik.ingress.kubernetes.io/router.middlewares: default-strip@kubernetescrd}}
spec:
  ingressClassName: traefik
  rules: [{host: web.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: strip}
spec: {stripPrefix: {prefixes: [/app]}}
---
# warning: "plugin" is not supported
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: geo}
spec: {plugin: {geoblock: {}}}
---
# warning: "plugin" is not supported
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: guarded, annotations: {traefik.ingress.kubernetes.io/router.middlewares: default-geo@kubernetescrd}}
spec:
  ingressClassName: traefik
  rules: [{host: guarded.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
# warning: kube-system-redirect
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: forgotten, annotations: {traefik.ingress.kubernetes.io/router.middlewares: kube-system-redirect@kubernetescrd}}
spec:
  ingressClassName: traefik
  rules: [{host: forgotten.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Service
metadata: {name: login}
spec: {selector: {app: login}, ports: [{port: 80}]}
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: login}
spec: {forwardAuth: {address: "http://login.default.svc.cluster.local/verify"}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: private, annotations: {traefik.ingress.kubernetes.io/router.middlewares: default-login@kubernetescrd}}
spec:
  ingressClassName: traefik
  rules: [{host: private.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]
---
# warning: "plugin" is not supported
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: countries, namespace: kube-public}
spec: {plugin: {geoblock: {}}}
---
# warning: Middleware kube-public/countries
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: abroad, annotations: {traefik.ingress.kubernetes.io/router.middlewares: kube-public-countries@kubernetescrd}}
spec:
  rules: [{host: abroad.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: abroad, port: {number: 80}}}}]}}]
