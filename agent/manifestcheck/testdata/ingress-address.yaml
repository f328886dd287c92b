# Services of the listed namespace share the ingress's pinned address, except on the ingress's own ports.
# pool: 192.168.77.200-192.168.77.202
apiVersion: v1
kind: Namespace
metadata: {name: kube-system, annotations: {troupe.sh/ingress-address: 192.168.77.202, troupe.sh/share-ingress-address-with: default}}
---
apiVersion: v1
kind: Service
metadata: {name: ssh}
spec: {type: LoadBalancer, ports: [{port: 2222}], loadBalancerIP: 192.168.77.202}
---
# warning: the ingress
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, ports: [{port: 443}], loadBalancerIP: 192.168.77.202}
