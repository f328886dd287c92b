# The API gets the first address of the pool.
# pool: 192.168.77.200-192.168.77.202
apiVersion: v1
kind: Service
metadata: {name: a-pinned}
spec: {type: LoadBalancer, ports: [{port: 1883}], loadBalancerIP: 192.168.77.202}
---
apiVersion: v1
kind: Service
metadata: {name: b-any}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
---
# warning: every address of the pool
apiVersion: v1
kind: Service
metadata: {name: c-late}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
---
# warning: is allocated to the API
apiVersion: v1
kind: Service
metadata: {name: d-api}
spec: {type: LoadBalancer, ports: [{port: 1883}], loadBalancerIP: 192.168.77.200}
---
# warning: default/a-pinned
apiVersion: v1
kind: Service
metadata: {name: e-taken}
spec: {type: LoadBalancer, ports: [{port: 1883}], loadBalancerIP: 192.168.77.202}
---
# warning: is not in the address pool
apiVersion: v1
kind: Service
metadata: {name: f-outside, annotations: {metallb.io/loadBalancerIPs: 192.168.77.250}}
spec: {type: LoadBalancer, ports: [{port: 1883}]}
