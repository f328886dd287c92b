# Defines Traefik's kind Middleware for the built-in ingress, in a cluster without Traefik.
# Do not apply it where Traefik's own CRDs are installed. See docs/apps/ingress-annotations.md.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: middlewares.traefik.io
spec:
  group: traefik.io
  scope: Namespaced
  names: {kind: Middleware, plural: middlewares}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
---
# Lets the roles edit and admin manage the Middlewares of their namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: troupe-edit-middlewares
  labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}
rules:
- apiGroups: [traefik.io]
  resources: [middlewares]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
