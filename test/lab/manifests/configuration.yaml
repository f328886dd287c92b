# ConfigMaps and Secrets in every notation, consumed as environment variables and
# as files.
apiVersion: v1
kind: ConfigMap
metadata:
  name: house
  namespace: default
data:
  SEATS: "240"
  SOLD_OUT: "no"
  opening.hours: 18-23
  rules.txt: |
    No phones.
    No umbrellas.
  motto: >-
    The show
    goes on
binaryData:
  bell: B0RpbmcH
---
apiVersion: v1
kind: Secret
metadata: {name: safe}
type: Opaque
data:
  combination: MTctNC00Mg==
stringData:
  keeper: Ottilie
immutable: true
---
apiVersion: v1
kind: Secret
metadata: {name: archive}
type: kubernetes.io/basic-auth
stringData: {username: clerk, password: 'p:a$$ "word"'}
---
apiVersion: v1
kind: Pod
metadata:
  name: usher
  labels: {works-at: the-balcony}
  annotations: {example.com/shift: "2"}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: torch
    image: busybox
    args: [sleep, "3600"]
    resources:
      limits: {memory: 32Mi, cpu: 250m}
    envFrom:
    - configMapRef: {name: house}
    - prefix: ARCHIVE_
      secretRef: {name: archive}
    - configMapRef: {name: not-there, optional: true}
    env:
    - name: COMBINATION
      valueFrom:
        secretKeyRef: {name: safe, key: combination}
    - name: HOURS
      valueFrom:
        configMapKeyRef: {name: house, key: opening.hours}
    - {name: ME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
    - {name: PLACE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['works-at']"}}}
    - {name: SHIFT, valueFrom: {fieldRef: {fieldPath: "metadata.annotations['example.com/shift']"}}}
    - {name: MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
    - {name: ACCOUNT, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}
    - {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: MACHINE_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}
    - {name: BADGE, value: "$(ME) of $(NAMESPACE), $(PLACE), shift $(SHIFT); $$(SEATS) stays"}
---
apiVersion: v1
kind: Pod
metadata:
  name: caretaker
  labels: {works-at: the-cellar}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: keys
    image: busybox
    command:
    - sleep
    - "3600"
    volumeMounts:
    - {name: house, mountPath: /etc/house, readOnly: true}
    - {name: house, mountPath: /etc/motd, subPath: rules.txt}
    - {name: safe, mountPath: /etc/safe}
    - {name: everything, mountPath: /etc/everything}
    - {name: about-me, mountPath: /etc/about-me}
  volumes:
  - name: house
    configMap:
      name: house
  - name: safe
    secret:
      secretName: safe
      defaultMode: 0400
      items:
      - {key: combination, path: left/drawer}
  - name: everything
    projected:
      sources:
      - configMap: {name: house, items: [{key: motto, path: motto}]}
      - secret: {name: archive}
      - secret: {name: not-there, optional: true}
      - downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}
  - name: about-me
    downwardAPI:
      items:
      - {path: name, fieldRef: {fieldPath: metadata.name}}
