apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: allow-dns}
spec:
  endpointSelector: {}
  enableDefaultDeny: {egress: false}
  egress:
    - toEntities: [host]
      toPorts: [{ports: [{port: "53", protocol: ANY}]}]
