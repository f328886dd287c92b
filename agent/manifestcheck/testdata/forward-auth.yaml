# No Service has endpoints in a check, so that is not a finding.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations: {nginx.ingress.kubernetes.io/auth-url: "http://login.default.svc.cluster.local/check"}
spec:
  rules: [{host: shop.example.org, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Service
metadata: {name: login}
spec: {selector: {app: login}, ports: [{port: 80}]}
