# The IngressClass name of k3s, for the built-in ingress. To keep Traefik, apply only "troupe manifest local-path".
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: traefik
spec:
  controller: troupe.sh/ingress-controller
