# As "get -o yaml" prints objects: with defaults, a status, and metadata set by the
# server that exported them.
apiVersion: v1
kind: List
metadata:
  resourceVersion: ""
items:
- apiVersion: v1
  kind: Pod
  metadata:
    creationTimestamp: "2024-02-29T19:30:00Z"
    generation: 1
    name: souvenir
    namespace: default
    uid: 6c1f7a52-9d0e-4a0b-8a51-3f0d9f3a7c11
    managedFields:
    - {manager: troupe, operation: Update, apiVersion: v1, fieldsType: FieldsV1, fieldsV1: {"f:spec": {}}, time: "2024-02-29T19:30:00Z"}
  spec:
    containers:
    - image: nginx
      imagePullPolicy: Always
      name: web
      resources: {}
      terminationMessagePath: /dev/termination-log
      terminationMessagePolicy: File
    dnsPolicy: ClusterFirst
    enableServiceLinks: true
    preemptionPolicy: PreemptLowerPriority
    priority: 0
    restartPolicy: Always
    schedulerName: default-scheduler
    securityContext: {}
    serviceAccount: default
    serviceAccountName: default
    terminationGracePeriodSeconds: 30
    tolerations:
    - {effect: NoExecute, key: node.kubernetes.io/not-ready, operator: Exists, tolerationSeconds: 300}
  status:
    phase: Failed
    podIP: 192.0.2.7
    qosClass: BestEffort
