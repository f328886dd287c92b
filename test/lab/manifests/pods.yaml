# Bare pods: a server, a shell that logs, a pod that completes, a pod that needs two
# attempts, and containers that share files.
apiVersion: v1
kind: Pod
metadata:
  name: poster
  labels:
    evening: opening
spec:
  containers:
  - name: web
    image: nginx
    ports:
    - containerPort: 80
---
apiVersion: v1
kind: Pod
metadata: {name: prompter}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: whisper
    image: busybox
    command: ["/bin/sh", "-c"]
    args:
    - |
      line=0
      while sleep 1; do
        line=$((line + 1))
        echo "$line, louder please"
      done
    stdin: true
    tty: false
---
apiVersion: v1
kind: Pod
metadata: {name: applause}
spec:
  restartPolicy: Never
  containers:
  - {name: hands, image: "busybox:latest", workingDir: /tmp, args: [sh, -c, 'pwd; echo clap clap']}
---
# Its first attempt leaves a note, by which the second one knows better.
apiVersion: v1
kind: Pod
metadata: {name: rehearsal}
spec:
  restartPolicy: OnFailure
  containers:
  - name: scene
    image: busybox
    command: [sh, -c, "test -e /notes/first || { touch /notes/first; exit 3; }; echo from the top"]
    volumeMounts:
    - {name: notes, mountPath: /notes}
  volumes:
  - {name: notes, emptyDir: {}}
---
# One container writes the page before nginx starts, another one goes on beside it.
apiVersion: v1
kind: Pod
metadata: {name: programme}
spec:
  restartPolicy: Always
  initContainers:
  - name: print
    image: busybox
    command: [sh, -c]
    args: ['echo "<p>Tonight: The Lost Umbrella</p>" > /paper/index.html']
    volumeMounts:
    - name: paper
      mountPath: /paper
  - name: clock
    image: busybox
    restartPolicy: Always # beside the others from here on
    command: [sh, -c, 'while :; do date > /paper/next.txt; mv /paper/next.txt /paper/now.txt; sleep 1; done']
    volumeMounts:
    - name: paper
      mountPath: /paper
  containers:
  - name: hand-out
    image: nginx
    volumeMounts:
    - name: paper
      mountPath: /usr/share/nginx/html
      readOnly: true
  volumes:
  - name: paper
    emptyDir: {}
