# postStart and preStop hooks.
apiVersion: v1
kind: Pod
metadata: {name: curtain}
spec:
  terminationGracePeriodSeconds: 5
  containers:
  - name: rope
    image: nginx:stable
    lifecycle:
      postStart:
        exec:
          command: [sh, -c, "echo The curtain is up > /usr/share/nginx/html/index.html"]
      preStop:
        exec:
          command: [nginx, -s, quit]
---
apiVersion: v1
kind: Pod
metadata: {name: gong}
spec:
  os: {name: linux}
  containers:
  - name: metal
    image: troupe-test:1
    lifecycle:
      postStart:
        sleep: {seconds: 1}
      preStop:
        httpGet: {path: "/set?path=/&code=503", port: 8080}
      stopSignal: SIGINT
