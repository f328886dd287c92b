kubeProxyReplacement: true
k8sServiceHost: 127.0.0.1
k8sServicePort: 7445
ipam:
  mode: kubernetes
operator:
  replicas: 1 # on a single node
