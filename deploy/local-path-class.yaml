# The StorageClass name of k3s, for Troupe's built-in volumes. See docs/start/k3s.md.
# Unlike in k3s, a volume cannot hold more than its PVC requests.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: local-path
provisioner: troupe.sh/local
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
