# The objects of the part host.
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers:
    - name: web
      image: busybox
      command: [httpd, -f, -h, /etc]
      securityContext:
        capabilities: {add: [SYS_ADMIN]} # so that only AppArmor denies mount
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  clusterIP: 10.96.0.80
  selector: {app: web}
  ports: [{port: 80}]
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: crun}
handler: crun
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  runtimeClassName: crun
  securityContext:
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: client
      image: busybox
      command: [sleep, "86400"]
      securityContext: {allowPrivilegeEscalation: false}
---
# These Nodes have no agents. The first gets a route on lan0, and the second a route through the tunnel.
apiVersion: v1
kind: Node
metadata: {name: near}
spec: {podCIDR: 10.244.1.0/24, unschedulable: true}
status:
  addresses: [{type: InternalIP, address: 198.51.100.3}]
---
apiVersion: v1
kind: Node
metadata: {name: far}
spec: {podCIDR: 10.244.2.0/24, unschedulable: true}
status:
  addresses: [{type: InternalIP, address: 203.0.113.3}]
