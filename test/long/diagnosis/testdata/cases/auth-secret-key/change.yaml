apiVersion: v1
kind: Secret
metadata: {name: users}
stringData:
  htpasswd: |
    editor:$apr1$k3Jd8sLq$Te9x9njhbAcuygoXgLa9e.
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: pushgateway
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: users
spec:
  rules:
  - host: www.${NAMESPACE}.test
    http:
      paths:
      - path: /
        pathType: Prefix
        backend: {service: {name: pushgateway, port: {number: 80}}}
