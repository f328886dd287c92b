package main

import (
	"fmt"
	"slices"
	"strings"
)

// nameServer runs BIND without recursion, with one zone that accepts unauthenticated updates.
const nameServer = `
apiVersion: v1
kind: ConfigMap
metadata: {name: bind}
data:
  named.conf: |
    options { directory "/tmp"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; notify no; };
    controls {};
    zone "shop.test" { type primary; file "zone"; allow-update { any; }; allow-transfer { any; }; };
  zone: |
    @  60 SOA ns root 1 60 60 600 60
    @  60 NS  ns
    ns 60 A   127.0.0.1
---
apiVersion: v1
kind: Pod
metadata: {name: bind, labels: {app: bind}}
spec:
  volumes: [{name: config, configMap: {name: bind}}]
  containers:
  - name: bind
    image: bind:9
    command: [sh, -c, "cp /config/zone /tmp && exec named -g -4 -c /config/named.conf"]
    volumeMounts: [{name: config, mountPath: /config}]
    readinessProbe: {tcpSocket: {port: 53}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: bind}
spec:
  selector: {app: bind}
  ports: [{port: 53}]
`

// published is a headless Service, so its DNS name must resolve to the pod IPs.
const published = `
apiVersion: v1
kind: Service
metadata:
  name: www
  annotations: {external-dns.alpha.kubernetes.io/hostname: www.shop.test}
spec:
  clusterIP: None
  selector: {app: published}
  ports: [{port: 8080}]
`

// externalDNS checks that external-dns keeps a record in BIND in sync with a Service's pods.
func externalDNS(s site) {
	s.apply(nameServer)
	s.await("pod/bind", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	server := s.field("{.spec.clusterIP}", "service/bind")
	m := s.module("current", "sigs.k8s.io/external-dns")
	s.install("external-dns", m.file("charts/external-dns"), "image.tag="+m.Version+",provider.name=rfc2136,policy=sync,interval=5s,domainFilters={shop.test},"+
		"extraArgs={--rfc2136-host="+server+",--rfc2136-port=53,--rfc2136-zone=shop.test,--rfc2136-insecure,--rfc2136-tsig-axfr}")

	answers := func(what, addresses string) {
		want := slices.Sorted(strings.FieldsSeq(addresses))
		s.eventually(what, func() error {
			if got := slices.Sorted(strings.FieldsSeq(s.Exec("dig", "+short", "+tcp", "@"+server, "www.shop.test"))); !slices.Equal(got, want) {
				return fmt.Errorf("%v, want %v", got, want)
			}
			return nil
		})
	}
	s.apply(published)
	for _, replicas := range []int{1, 3} {
		s.web("published", replicas)
		answers("the name has the pods' addresses", s.field("{.items[*].status.podIP}", "pods", "-l", "app=published"))
	}
	s.Troupe("delete", "service", "www")
	answers("the name is gone", "")
}
