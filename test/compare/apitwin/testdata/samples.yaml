# An object of each kind, which disturbs neither the cluster nor the other samples.
#
#   object      gets its name and labels from the suite. $NAME, $NUMBER and $IP differ for each request.
#   changes     has the merge patch that an update applies: "main" for the object, or by subresource.
#   controlled  lists the fields that controllers change after the object's creation.

- object: {apiVersion: v1, kind: Binding, metadata: {name: $NAME}, target: {kind: Node, name: nowhere}}
- object: {apiVersion: v1, kind: ConfigMap, data: {greeting: "<hello> & é"}, binaryData: {bytes: AAEC}}
  changes: {main: {data: {greeting: changed}}}
- object: {apiVersion: v1, kind: Endpoints, subsets: [{addresses: [{ip: 198.51.100.1}], ports: [{port: 80}]}]}
- object: {apiVersion: v1, kind: Event, involvedObject: {kind: Pod, namespace: twin, name: absent}, reason: Tested, message: first, type: Normal}
  changes: {main: {message: second}}
- object: {apiVersion: v1, kind: LimitRange, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Ti}}]}}
- object: {apiVersion: v1, kind: Namespace}
  changes: {finalize: {spec: {finalizers: [kubernetes, twin.example/other]}}, status: &condition {status: {conditions: [{type: Tested, status: "True", reason: Tested, message: tested, lastTransitionTime: "2020-01-01T00:00:00Z"}]}}}
- object: {apiVersion: v1, kind: Node, spec: {unschedulable: true}}
  changes: {main: {spec: {providerID: "twin://a"}}, status: {status: {nodeInfo: {osImage: twin}}}}
  controlled: [status, spec.taints, spec.podCIDR, spec.podCIDRs]
- object:
    apiVersion: v1
    kind: PersistentVolume
    spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], storageClassName: unclaimed, csi: {driver: twin.example, volumeHandle: $NAME}}
  changes: {main: {spec: {mountOptions: [noatime]}}, status: {status: {message: tested}}}
  controlled: [status, metadata.finalizers]
- object: {apiVersion: v1, kind: PersistentVolumeClaim, spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Gi}}}}
  changes: {status: *condition}
  controlled: [status, metadata.finalizers]
- object:
    apiVersion: v1
    kind: Pod
    spec: &pod
      schedulerName: absent
      containers: [{name: app, image: "app:1", ports: [{containerPort: 80}], resources: {requests: {cpu: 100m}}}]
  changes:
    main: {spec: {activeDeadlineSeconds: 1000}}
    status: *condition
    resize: {spec: {containers: [{name: app, image: "app:1", resources: {requests: {cpu: 200m}}}]}}
    ephemeralcontainers: {spec: {ephemeralContainers: [{name: debugger, image: "debugger:1"}]}}
- object: {apiVersion: v1, kind: PodTemplate, template: &template {metadata: {labels: {app: $NAME}}, spec: *pod}}
- object: {apiVersion: v1, kind: ReplicationController, spec: {replicas: 0, template: *template}}
  changes: &replicated {main: {spec: {minReadySeconds: 5}}, status: {status: {replicas: 7}}, scale: {spec: {replicas: 1}}}
  controlled: [status]
- object: {apiVersion: v1, kind: ResourceQuota, spec: {hard: {count/absent.twin.example: "1"}}}
  changes: {status: {status: {used: {pods: "1"}}}}
  controlled: [status]
- object: {apiVersion: v1, kind: Secret, data: {password: c2VjcmV0}}
  changes: {main: {data: {user: bWU=}}}
- object: {apiVersion: v1, kind: ServiceAccount}
  changes: {main: {automountServiceAccountToken: false}}
- object: {apiVersion: v1, kind: Service, spec: {ports: [{port: 80}]}}
  changes: {main: {spec: {type: NodePort}}, status: *condition}

- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingAdmissionPolicy
    spec:
      matchConstraints: {resourceRules: &rules [{apiGroups: [absent.example], apiVersions: [v1], operations: [CREATE], resources: [absent]}]}
      reinvocationPolicy: Never
      mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/spec'}]"}}]
- object: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicyBinding, spec: {policyName: absent}}
- object:
    apiVersion: admissionregistration.k8s.io/v1
    kind: MutatingWebhookConfiguration
    webhooks: &webhooks
    - {name: hook.twin.example, clientConfig: {service: {namespace: twin, name: absent}}, rules: *rules, sideEffects: None, admissionReviewVersions: [v1]}
- object: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, spec: {matchConstraints: {resourceRules: *rules}, validations: [{expression: "true"}]}}
  changes: {main: {spec: {failurePolicy: Ignore}}, status: *condition}
  controlled: [status]
- object: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, spec: {policyName: absent, validationActions: [Deny]}}
- object: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, webhooks: *webhooks}

- object:
    apiVersion: apiextensions.k8s.io/v1
    kind: CustomResourceDefinition
    metadata: {name: kind$NUMBER.scratch.example}
    spec:
      group: scratch.example
      scope: Namespaced
      names: {kind: Kind$NUMBER, plural: kind$NUMBER}
      versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, description: A schema.}}}]
  changes: {main: {spec: {names: {categories: [scratch]}}}, status: *condition}
  controlled: [status]
- object:
    apiVersion: apiregistration.k8s.io/v1
    kind: APIService
    metadata: {name: v1.$NAME.example}
    spec: {group: $NAME.example, version: v1, groupPriorityMinimum: 1, versionPriority: 1}
  changes: {main: {spec: {versionPriority: 2}}, status: *condition}
  controlled: [status]

- object: {apiVersion: apps/v1, kind: ControllerRevision, revision: 1, data: {a: b}}
  changes: {main: {revision: 2}}
- object:
    apiVersion: apps/v1
    kind: DaemonSet
    spec:
      selector: &selector {matchLabels: {app: $NAME}}
      template: {metadata: {labels: {app: $NAME}}, spec: {nodeSelector: {absent: "true"}, containers: [{name: app, image: "app:1"}]}}
  changes: {main: {spec: {minReadySeconds: 5}}, status: {status: {collisionCount: 1}}}
  controlled: [status]
- object: {apiVersion: apps/v1, kind: Deployment, spec: {replicas: 0, selector: *selector, template: *template}}
  changes: *replicated
  controlled: [status, metadata.generation, metadata.annotations.deployment.kubernetes.io/revision]
- object: {apiVersion: apps/v1, kind: ReplicaSet, spec: {replicas: 0, selector: *selector, template: *template}}
  changes: *replicated
  controlled: [status]
- object: {apiVersion: apps/v1, kind: StatefulSet, spec: {replicas: 0, selector: *selector, template: *template}}
  changes: *replicated
  controlled: [status]

- object: {apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}
- object: {apiVersion: authentication.k8s.io/v1, kind: TokenRequest, spec: {audiences: [twin]}}
- object: {apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {token: expired}}
- object:
    apiVersion: authorization.k8s.io/v1
    kind: LocalSubjectAccessReview
    spec: &review {user: "system:serviceaccount:twin:tenant", resourceAttributes: {namespace: twin, verb: get, resource: pods}}
- object: {apiVersion: authorization.k8s.io/v1, kind: SelfSubjectAccessReview, spec: {resourceAttributes: {namespace: twin, verb: get, resource: pods}}}
- object: {apiVersion: authorization.k8s.io/v1, kind: SelfSubjectRulesReview, spec: {namespace: default}}
- object: {apiVersion: authorization.k8s.io/v1, kind: SubjectAccessReview, spec: *review}

- object: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, spec: &autoscaler {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}}}
  changes: &autoscaled {main: {spec: {maxReplicas: 3}}, status: {status: {desiredReplicas: 2}}}
  controlled: [status, metadata.annotations.autoscaling.alpha.kubernetes.io/conditions]
- object: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, spec: *autoscaler}
  changes: *autoscaled
  controlled: [status]

- object:
    apiVersion: batch/v1
    kind: CronJob
    spec:
      schedule: "@yearly"
      suspend: true
      jobTemplate: {spec: &job {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: app, image: "app:1"}]}}}}
  changes: {main: {spec: {schedule: "@monthly"}}, status: {status: {lastScheduleTime: "2020-01-01T00:00:00Z"}}}
- object: {apiVersion: batch/v1, kind: Job, spec: *job}
  changes: {main: {spec: {parallelism: 2}}, status: {status: {failed: 1}}}
  controlled: [status]

- object: {apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, spec: {signerName: twin.example/signer, usages: [client auth], request: $REQUEST_PEM}}
  changes: {status: *condition, approval: {status: {conditions: [{type: Approved, status: "True"}]}}}
- object: {apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, spec: {trustBundle: $CA}}
- object:
    apiVersion: certificates.k8s.io/v1
    kind: PodCertificateRequest
    spec: {signerName: twin.example/signer, podName: a, podUID: a, serviceAccountName: a, serviceAccountUID: a, nodeName: a, nodeUID: a, stubPKCS10Request: $REQUEST_DER}
  changes: {status: {status: {conditions: [{type: Denied, status: "True", reason: Tested, message: tested, lastTransitionTime: "2020-01-01T00:00:00Z"}]}}}

- object: {apiVersion: coordination.k8s.io/v1, kind: Lease, spec: {holderIdentity: first, renewTime: "2020-01-01T00:00:00.123456Z"}}
  changes: {main: {spec: {holderIdentity: second}}}
- object: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, endpoints: [{addresses: [198.51.100.1]}], ports: [{port: 80}]}
- object:
    apiVersion: events.k8s.io/v1
    kind: Event
    eventTime: "2020-01-01T00:00:00.000000Z"
    regarding: {kind: Pod, namespace: twin, name: absent}
    reportingController: twin.example/controller
    reportingInstance: first
    action: Test
    reason: Tested
    type: Normal

- object:
    apiVersion: flowcontrol.apiserver.k8s.io/v1
    kind: FlowSchema
    spec: {priorityLevelConfiguration: {name: global-default}}
  changes: {main: {spec: {matchingPrecedence: 2000}}, status: *condition}
  controlled: [status]
- object: {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, spec: {type: Limited, limited: {nominalConcurrencyShares: 1, limitResponse: {type: Reject}}}}
  changes: {status: *condition}

- object: {apiVersion: networking.k8s.io/v1, kind: IngressClass, spec: {controller: twin.example/controller}}
- object: {apiVersion: networking.k8s.io/v1, kind: Ingress, spec: {ingressClassName: absent, defaultBackend: {service: {name: absent, port: {number: 80}}}}}
  changes: {status: {status: {loadBalancer: {ingress: [{ip: 198.51.100.1}]}}}}
- object: {apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: $IP}, spec: {parentRef: {resource: widgets, group: twin.example, name: absent}}}
- object: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {podSelector: *selector}}
  changes: {main: {spec: {ingress: [{}]}}}
- object: {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, spec: {cidrs: [10.96.255.0/24]}}
  changes: {status: *condition}

- object: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, handler: runc}
- object: {apiVersion: policy/v1, kind: Eviction}
- object: {apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {minAvailable: 1, selector: *selector}}
  changes: {main: {spec: {minAvailable: 2}}, status: {status: {expectedPods: 2}}}
  controlled: [status]

- object: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, rules: &reader [{apiGroups: [""], resources: [pods], verbs: [get]}]}
- object: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: User, name: absent}]}
- object: {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, rules: *reader}
- object: {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: User, name: absent}]}

- object: {apiVersion: resource.k8s.io/v1, kind: DeviceClass, spec: {}}
- object: {apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, spec: {taint: {key: twin.example/taint, effect: NoSchedule}}}
  changes: {status: *condition}
  controlled: [status]
- object: {apiVersion: resource.k8s.io/v1, kind: ResourceClaim, spec: &claim {devices: {requests: [{name: gpu, exactly: {deviceClassName: absent}}]}}}
  changes: {status: {status: {allocation: {devices: {results: [{request: gpu, driver: twin.example, pool: pool, device: gpu}]}}}}}
- object: {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, spec: {spec: *claim}}
- object: {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, spec: {driver: twin.example, allNodes: true, pool: {name: $NAME, generation: 1, resourceSliceCount: 1}}}

- object: {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, value: 1}
  changes: {main: {description: changed}}

- object: {apiVersion: storage.k8s.io/v1, kind: CSIDriver, spec: {attachRequired: false}}
- object: {apiVersion: storage.k8s.io/v1, kind: CSINode, spec: {drivers: [{name: twin.example, nodeID: a}]}}
  changes: {status: {status: {}}} # its fields are alpha
- object: {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, storageClassName: absent, capacity: 1Gi}
  changes: {main: {capacity: 2Gi}}
- object: {apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: twin.example}
  changes: {main: {allowVolumeExpansion: true}}
- object: {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, spec: {attacher: twin.example, nodeName: absent, source: {persistentVolumeName: absent}}}
  changes: {status: {status: {attached: true}}}
- object: {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, driverName: twin.example, parameters: {iops: "1"}}
- object: {apiVersion: storagemigration.k8s.io/v1, kind: StorageVersionMigration, spec: {resource: {group: absent.example, resource: absent}}}
  changes: {status: *condition}
  controlled: [status]

- object: {apiVersion: twin.example/v1, kind: Note, text: first, numbers: [1, 1.5, 9007199254740993], empty: {}, nothing: null}
  changes: {main: {text: second}}
- object: {apiVersion: twin.example/v1, kind: Region, spec: {zones: [a, b]}}
  changes: {main: {spec: {zones: [c]}}, status: {status: {ready: true}}}
- object: {apiVersion: twin.example/v1, kind: Widget, spec: {replicas: 0, weight: 1.5, parts: [{name: wheel}]}}
  changes: &widgetChanges {main: {spec: {parts: [{name: axle}]}}, status: {status: {replicas: 7}}, scale: {spec: {replicas: 1}}}
- object: {apiVersion: twin.example/v1beta1, kind: Widget, spec: {replicas: 0, parts: [{name: wheel}]}}
  changes: *widgetChanges
