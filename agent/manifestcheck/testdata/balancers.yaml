# Without an address pool, LoadBalancer Services share the nodes' ports. The older one wins.
apiVersion: v1
kind: Service
metadata: {name: broker-1}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
---
# warning: the LoadBalancer Service default/broker-1 already uses it
apiVersion: v1
kind: Service
metadata: {name: broker-2}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
---
# warning: until a load balancer for the class "metallb.io/metallb" is installed
apiVersion: v1
kind: Service
metadata: {name: foreign}
spec: {type: LoadBalancer, ports: [{port: 1884}], loadBalancerClass: metallb.io/metallb}
