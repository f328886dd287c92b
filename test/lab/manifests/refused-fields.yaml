# Unsupported fields that the API rejects, with advice on what to use.
apiVersion: v1
kind: Pod
metadata: {name: props}
spec:
  containers:
  - name: shelf
    image: nginx
    volumeMounts: [{name: swords, mountPath: /swords}]
  volumes:
  - name: swords
    glusterfs: {endpoints: armoury, path: swords}
---
apiVersion: v1
kind: Pod
metadata: {name: double}
spec:
  volumes: [{name: wardrobe, cinder: {volumeID: wardrobe}}]
  containers: [{name: shadow, image: nginx}]
---
apiVersion: v1
kind: Pod
metadata: {name: badge}
spec:
  serviceAccountName: default
  containers:
  - name: pin
    image: nginx
    volumeMounts: [{name: token, mountPath: /token}]
  volumes:
  - name: token
    projected:
      sources:
      - serviceAccountToken: {path: token, audience: foyer}
