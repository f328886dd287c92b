package main

import (
	"encoding/json"
	"fmt"
	"strings"
)

// logCollector receives JSON records over TCP and prints them.
const logCollector = `
apiVersion: v1
kind: ConfigMap
metadata: {name: rsyslog}
data:
  collector.conf: |
    module(load="imtcp")
    input(type="imtcp" port="5140")
    template(name="record" type="string" string="%rawmsg%\n")
    action(type="omfile" file="/tmp/records" template="record")
  shipper.conf: |
    global(workDirectory="/tmp")
    module(load="imfile")
    module(load="mmkubernetes")
    template(name="record" type="string" string="%$!all-json%\n")
    ruleset(name="ship") {
      action(type="mmkubernetes"
        tls.cacert="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"
        tokenfile="/var/run/secrets/kubernetes.io/serviceaccount/token")
      set $!line = $msg;
      action(type="omfwd" target="log-collector" port="5140" protocol="tcp" template="record" action.resumeRetryCount="-1")
    }
    input(type="imfile" file="/var/log/containers/*_logged_*.log" tag="pods" addmetadata="on" ruleset="ship")
    action(type="omfile" file="/dev/stderr")
---
apiVersion: v1
kind: Pod
metadata: {name: log-collector, labels: {app: log-collector}}
spec:
  volumes: [{name: config, configMap: {name: rsyslog}}]
  containers:
  - name: rsyslog
    image: rsyslog:8
    args: [-f, /config/collector.conf]
    volumeMounts: [{name: config, mountPath: /config}]
    readinessProbe: {tcpSocket: {port: 5140}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: log-collector}
spec:
  selector: {app: log-collector}
  ports: [{port: 5140}]
`

// logShipper is one node's shipper. It is not a DaemonSet, because each lab host has its /var/log
// at a path of its own.
const logShipper = `
apiVersion: v1
kind: Pod
metadata: {name: log-shipper-%[1]s}
spec:
  nodeName: %[1]s
  serviceAccountName: log-shipper
  volumes: [{name: config, configMap: {name: rsyslog}}, {name: log, hostPath: {path: %[2]s}}]
  containers:
  - name: rsyslog
    image: rsyslog:8
    args: [-f, /config/shipper.conf]
    volumeMounts: [{name: config, mountPath: /config}, {name: log, mountPath: /var/log, readOnly: true}]
`

const loggedPod = `
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, namespace: logged, labels: {team: blue}}
spec:
  nodeName: %[2]s
  containers: [{name: talk, image: troupe-test:1, command: [sh, -c, "echo hello from %[1]s; exec troupe-test serve"]}]
`

// logRecord is a line with the metadata that rsyslog's Kubernetes module adds.
type logRecord struct {
	Line       string
	Kubernetes struct {
		PodID  string `json:"pod_id"`
		Labels map[string]string
	}
	Docker struct {
		ContainerID string `json:"container_id"`
	}
}

// rsyslog checks that the output of pods reaches a collector with their metadata, whether they
// started before or after the shipper.
func rsyslog(s site) {
	s.Troupe("create", "namespace", "logged")
	s.Troupe("create", "serviceaccount", "log-shipper")
	s.Troupe("create", "clusterrole", "log-shipper", "--verb=get", "--resource=pods,namespaces")
	s.Troupe("create", "clusterrolebinding", "log-shipper", "--clusterrole=log-shipper", "--serviceaccount=default:log-shipper")
	s.apply(logCollector)
	s.await("pod/log-collector", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	start := func(name, node string) {
		s.apply(fmt.Sprintf(loggedPod, name, node))
		s.Troupe("wait", "pod/"+name, "-n", "logged", "--for=condition=Ready", "--timeout", waitTimeout.String())
	}
	for _, h := range s.hosts {
		start("early-"+h.Name, h.Name)
		s.apply(fmt.Sprintf(logShipper, h.Name, h.LogDir()))
		s.shipped("early-" + h.Name)
		start("late-"+h.Name, h.Name)
		s.shipped("late-" + h.Name)
	}
}

// shipped waits until the collector has a pod's greeting, with its UID, label and container ID.
func (s site) shipped(pod string) {
	uid, id, _ := strings.Cut(s.field("{.metadata.uid} {.status.containerStatuses[0].containerID}", "pod/"+pod, "-n", "logged"), " ")
	s.eventually("the collector has the output of "+pod, func() error {
		records, _, _ := s.TryTroupe("", "exec", "log-collector", "--", "cat", "/tmp/records")
		for line := range strings.Lines(records) {
			var r logRecord
			if json.Unmarshal([]byte(line), &r) == nil && strings.HasSuffix(r.Line, "stdout F hello from "+pod) &&
				r.Kubernetes.PodID == uid && r.Kubernetes.Labels["team"] == "blue" && "containerd://"+r.Docker.ContainerID == id {
				return nil
			}
		}
		return fmt.Errorf("no record with the UID %s and the container %s in: %.3000s", uid, id, records)
	})
}
