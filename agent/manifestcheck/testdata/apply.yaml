# What "troupe apply" sends differs from the text of a manifest.
# rejected: needs a name
apiVersion: v1
kind: ConfigMap
metadata: {generateName: run-}
---
# A null is not sent, so it is not an unknown field.
apiVersion: v1
kind: ConfigMap
metadata: {name: nulls}
spec: null
---
apiVersion: v1
kind: ConfigMap
metadata: {name: twice}
data: {a: x, b: x}
immutable: true
---
# The second apply removes the key b.
# rejected: immutable
# warning: also defined
apiVersion: v1
kind: ConfigMap
metadata: {name: twice}
data: {a: x}
immutable: true
