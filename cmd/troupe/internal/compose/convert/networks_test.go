package convert

import (
	"testing"
)

// These tables check names, ports and isolation. harness_test.go explains their fields.

func TestNamesResolveAsInDocker(t *testing.T) {
	examples{
		"without ports or readiness": {want: `Service/web: {spec: {clusterIP: None, publishNotReadyAddresses: true}}`},
		"aliases": {
			web:      `container_name: my_web, hostname: www.local, networks: {default: {aliases: [site]}}`,
			services: `api: {image: x, links: ["web:linked"]}`,
			want:     `Service/web: {metadata: {annotations: {troupe.sh/dns-aliases: "linked,my_web,site,web,www.local"}}}, pod: {hostnameOverride: www.local}`,
		},
		"hosts and resolver": {
			web:  `extra_hosts: [a=192.0.2.1, b=host-gateway], dns_search: lan, dns_opt: ["timeout:1"]`,
			node: "n1",
			want: `pod: {hostAliases: [{ip: 192.0.2.1, hostnames: [a, b]}], dnsConfig: {searches: [lan], options: [{name: timeout, value: "1"}]}}`,
		},
		"an unknown gateway":        {web: `extra_hosts: [gw=host-gateway]`, warnings: []string{"extra_hosts: gw does not resolve"}},
		"an unknown gateway in use": {web: `extra_hosts: [gw=host-gateway], command: ping gw`, errors: []string{"extra_hosts: gw does not resolve"}},
	}.run(t)
}

func TestPublishedPorts(t *testing.T) {
	examples{
		"ranges, UDP and random ports": {
			web: `ports: ["8080-8081:80-81", "53:53/udp", 3000]`,
			want: `container: {ports: null}, Service/web-random: {spec: {type: NodePort, ports: [{targetPort: 3000}]}},
				Service/web-published: {spec: {type: LoadBalancer, ports: [{port: 8080, targetPort: 80}, {port: 8081}, {protocol: UDP}]}}`,
		},
		"on a node, also at loopback and while unhealthy": {
			web:  `ports: ["8080:80"]`,
			node: "n1",
			want: `container: {ports: [{hostIP: 127.0.0.1, hostPort: 8080}]}, Service/web-published: {spec: {publishNotReadyAddresses: true}}`,
		},
		"loopback ports stay private": {
			web:      `ports: ["127.0.0.1:8080:80", "127.0.0.1::81"]`,
			want:     `container: {ports: [{hostPort: 8080}]}, Service/web-published: null, Service/web-random: null, NetworkPolicy/web: {spec: {ingress: [{ports: null}]}}`,
			warnings: []string{"ports: 81 is not published"},
		},
		"a conflict": {web: `ports: ["81:80"]`, services: `api: {image: x, ports: ["81:80"]}`, errors: []string{`ports: service "api" also needs the port tcp-81`}},
	}.run(t)
}

func TestNetworksAreIsolated(t *testing.T) {
	examples{
		"only the network, the ingress and published ports": {
			web: `ports: ["8080:80"]`,
			want: `NetworkPolicy/web: {spec: {policyTypes: [Ingress], ingress: [
				{from: [{podSelector: {}, namespaceSelector: null}, {podSelector: {matchLabels: {app.kubernetes.io/name: troupe-ingress}}}]},
				{from: null, ports: [{port: 80}]}]}}`,
		},
		"internal": {
			top:  `networks: {default: {internal: true}}`,
			want: `NetworkPolicy/web: {spec: {policyTypes: [Ingress, Egress], egress: [{to: [{podSelector: {}}]}]}}`,
		},
		"external": {
			top:      `networks: {default: {external: true, name: proxy}}`,
			want:     `NetworkPolicy/web: {spec: {ingress: [{from: [{namespaceSelector: {}}, {}]}]}}`,
			warnings: []string{`network "default": external`},
		},
		"none":              {web: `network_mode: none`, want: `NetworkPolicy/web: {spec: {policyTypes: [Ingress, Egress], ingress: null, egress: null}}`},
		"host":              {web: `network_mode: host`, want: `pod: {hostNetwork: true}, Deployment/web: {spec: {strategy: {type: Recreate}}}`},
		"another service's": {web: `network_mode: "service:vpn"`, services: `vpn: {image: x}`, errors: []string{"network_mode: each service is a pod"}},
		"macvlan":           {top: `networks: {default: {driver: macvlan}}`, errors: []string{`network "default": driver`}},
	}.run(t)
}
