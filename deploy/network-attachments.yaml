# Enables additional pod networks; see docs/apps/pod-networks.md. Do not apply this file to a cluster that runs Multus.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: network-attachment-definitions.k8s.cni.cncf.io
  annotations:
    troupe.sh/attach-networks: "true"
spec:
  group: k8s.cni.cncf.io
  scope: Namespaced
  names:
    kind: NetworkAttachmentDefinition
    plural: network-attachment-definitions
    singular: network-attachment-definition
    shortNames: [net-attach-def]
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Shared with, type: string, jsonPath: '.metadata.annotations.troupe\.sh/share-network-with'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        description: A network to which pods can attach an additional interface. Only cluster administrators can write it.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [config]
            properties:
              config:
                description: The CNI configuration or configuration list, as JSON. Its plugins run as root on the pod's node.
                type: string
---
# Lets the roles view, edit and admin read the definitions in the namespaces in which they are bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: network-attachment-definitions-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [k8s.cni.cncf.io]
  resources: [network-attachment-definitions]
  verbs: [get, list, watch]
