---
# Other YAML features: anchors, merges, folded text, documents that are empty or
# hold a comment only, and one after the end of another.
---
---
apiVersion: v1
kind: Pod
metadata:
  name: stage-left
  labels: &side
    faces: audience
spec: &scene
  terminationGracePeriodSeconds: 1
  containers:
  - &actor
    name: first
    image: busybox
    command: [sh, -c]
    args:
    - >-
      echo "$WHO enters" &&
      exec sleep 3600
    env: [{name: WHO, value: "1"}]
  - <<: *actor
    name: second
    env: [{name: "WHO", value: 'two''s company'}]
...
---
apiVersion: v1
kind: Service
metadata: {name: stage, labels: {faces: audience}}
spec:
  selector: {faces: audience}
  ports: [{port: 80}]
...
