# The objects that both servers get before the comparison: a tenant, and custom resources of every shape.
# Each is posted to its path. The suite continues once the path in "await" is served.
- path: /api/v1/namespaces
  object: {metadata: {name: twin}}
  await: /api/v1/namespaces/twin/serviceaccounts/default
- path: /api/v1/namespaces
  object: {metadata: {name: elsewhere}}
  await: /api/v1/namespaces/elsewhere/serviceaccounts/default
- path: /apis/rbac.authorization.k8s.io/v1/namespaces/twin/roles
  object: {metadata: {name: anonymous}, rules: [{apiGroups: [""], resources: [podtemplates], verbs: [get]}]}
- path: /apis/rbac.authorization.k8s.io/v1/namespaces/twin/rolebindings
  object:
    metadata: {name: anonymous}
    roleRef: {kind: Role, name: anonymous}
    subjects: [{kind: Group, name: "system:unauthenticated"}]
- path: /api/v1/namespaces/twin/serviceaccounts
  object: {metadata: {name: tenant}}
- path: /apis/rbac.authorization.k8s.io/v1/namespaces/twin/rolebindings
  object:
    metadata: {name: tenant}
    roleRef: {kind: ClusterRole, name: admin}
    subjects: [{kind: ServiceAccount, name: tenant}]
- path: /apis/rbac.authorization.k8s.io/v1/clusterroles
  object:
    metadata: {name: custom, labels: {rbac.authorization.k8s.io/aggregate-to-admin: "true"}}
    rules: [{apiGroups: [twin.example], resources: ["*"], verbs: ["*"]}]

# Two versions with different schemas and defaults. Only the stored one has subresources and a CEL rule.
- path: /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  await: /apis/twin.example/v1/widgets
  object:
    metadata: {name: widgets.twin.example}
    spec:
      group: twin.example
      scope: Namespaced
      names: {kind: Widget, plural: widgets, shortNames: [wd], categories: [twins]}
      versions:
      - name: v1
        served: true
        storage: true
        subresources:
          status: {}
          scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
        additionalPrinterColumns: [{name: Replicas, type: integer, jsonPath: .spec.replicas}]
        selectableFields: [{jsonPath: .spec.colour}]
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec:
                type: object
                x-kubernetes-validations: [{rule: self.replicas < 10}]
                properties:
                  replicas: {type: integer}
                  weight: {type: number}
                  colour: {type: string, default: red}
                  parts:
                    type: array
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys: [name]
                    items: {type: object, required: [name], properties: {name: {type: string}, count: {type: integer, default: 1}}}
              status: {type: object, properties: {replicas: {type: integer}}}
      - name: v1beta1
        served: true
        storage: false
        deprecated: true
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec:
                type: object
                properties:
                  replicas: {type: integer}
                  colour: {type: string, default: blue}
                  parts: {type: array, items: {type: object, properties: {name: {type: string}}}}

# No schema and no subresources.
- path: /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  await: /apis/twin.example/v1/notes
  object:
    metadata: {name: notes.twin.example}
    spec:
      group: twin.example
      scope: Namespaced
      names: {kind: Note, plural: notes}
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]

# Cluster scope.
- path: /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  await: /apis/twin.example/v1/regions
  object:
    metadata: {name: regions.twin.example}
    spec:
      group: twin.example
      scope: Cluster
      names: {kind: Region, plural: regions}
      versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}}
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec: {type: object, properties: {zones: {type: array, items: {type: string}}}}
              status: {type: object, properties: {ready: {type: boolean}}}
