package convert

import (
	"testing"
)

// These tests check the translation of Compose's names, ports and networks.
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.
// With cliOnNode, the CLI runs on that node, and bind mounts are host paths. Without it, they are copied.

func TestNamesResolveAsInDocker(t *testing.T) {
	examples{
		// A headless Service resolves to the pod's own address, so all ports are reachable.
		"without ports or readiness": {want: `Service/web: {spec: {clusterIP: None, publishNotReadyAddresses: true}}`},
		"aliases": {
			webKeys:       `container_name: my_web, hostname: www.local, networks: {default: {aliases: [site]}}`,
			otherServices: `api: {image: x, links: ["web:linked"]}`,
			want:          `Service/web: {metadata: {annotations: {troupe.sh/dns-aliases: "linked,my_web,site,web,www.local"}}}, pod: {hostnameOverride: www.local}`,
		},
		"names that other networks see differently": {
			webKeys:      `container_name: Shop.Web, networks: {default: {aliases: [api, site]}, proxy: {aliases: [site]}}`,
			topLevelKeys: `networks: {proxy: {external: true}}`,
			want:         `NetworkPolicy/web: {metadata: {annotations: {compose.troupe.sh/container-name: shop.web}}}`,
			wantWarnings: []string{`networks: the alias "api" applies on all networks`, `networks: other projects cannot resolve "Shop.Web"`},
		},
		// host-gateway is the address of n1, 192.0.2.1, so both names share an entry.
		"hosts and resolver": {
			webKeys:   `extra_hosts: [a=192.0.2.1, b=host-gateway], dns_search: lan, dns_opt: ["timeout:1"]`,
			cliOnNode: "n1",
			want:      `pod: {hostAliases: [{ip: 192.0.2.1, hostnames: [a, b]}], dnsConfig: {searches: [lan], options: [{name: timeout, value: "1"}]}}`,
		},
		// Away from a node, its address is unknown. That is an error only if the service mentions the name.
		"an unknown gateway":        {webKeys: `extra_hosts: [gw=host-gateway]`, wantWarnings: []string{"extra_hosts: gw does not resolve"}},
		"an unknown gateway in use": {webKeys: `extra_hosts: [gw=host-gateway], command: ping gw`, wantErrors: []string{"extra_hosts: gw does not resolve"}},
	}.run(t)
}

func TestPublishedPorts(t *testing.T) {
	examples{
		// Docker picks a random host port for "3000", as a NodePort Service does.
		"ranges, UDP and random ports": {
			webKeys: `ports: ["8080-8081:80-81", "53:53/udp", 3000]`,
			want: `container: {ports: absent}, Service/web-random: {spec: {type: NodePort, ports: [{targetPort: 3000}]}},
				Service/web-published: {spec: {type: LoadBalancer, ports: [{port: 8080, targetPort: 80}, {port: 8081}, {protocol: UDP}]}}`,
		},
		// Docker serves localhost:8080, where a LoadBalancer does not answer.
		"on a node, also at loopback and while unhealthy": {
			webKeys:   `ports: ["8080:80"]`,
			cliOnNode: "n1",
			want:      `container: {ports: [{hostIP: 127.0.0.1, hostPort: 8080}]}, Service/web-published: {spec: {publishNotReadyAddresses: true}}`,
		},
		// A host port cannot be random, and a NodePort would make 81 public.
		"loopback ports stay private": {
			webKeys:      `ports: ["127.0.0.1:8080:80", "127.0.0.1::81"]`,
			want:         `container: {ports: [{hostPort: 8080}]}, Service/web-published: absent, Service/web-random: absent, NetworkPolicy/web: {spec: {ingress: [{ports: absent}]}}`,
			wantWarnings: []string{"ports: 127.0.0.1:8080 refers to whichever node", "ports: 81 is not published"},
		},
		"a range for one port": {webKeys: `ports: ["8080-8090:80"]`, want: `Service/web-published: {spec: {ports: [{port: 8080}]}}`, wantWarnings: []string{"ports: 80 is published only at 8080"}},
		"all IPv6 addresses":   {webKeys: `ports: ["[::]:8080:80"]`, wantWarnings: []string{"ports: 80 is published only with IPv4"}},
		"Docker publishes nothing from an internal network": {
			webKeys:      `ports: ["5432:5432"]`,
			topLevelKeys: `networks: {default: {internal: true}}`,
			want:         `Service/web-published: absent, NetworkPolicy/web: {spec: {ingress: [{ports: absent}]}}`,
			wantWarnings: []string{"ports: ignored"},
		},
		"a second network that is not internal allows publishing": {
			webKeys:      `ports: ["5432:5432"], networks: [back, front]`,
			topLevelKeys: `networks: {back: {internal: true}, front: {}}`,
			want:         `Service/web-published: {}`,
		},
		"a conflict": {webKeys: `ports: ["81:80"]`, otherServices: `api: {image: x, ports: ["81:80"]}`, wantErrors: []string{`ports: service "api" also needs the port tcp-81`}},
	}.run(t)
}

func TestNetworksAreIsolated(t *testing.T) {
	examples{
		// The first rule admits the network's pods and the ingress proxy. The second admits anyone to port 80.
		"only the network, the ingress and published ports": {
			webKeys: `ports: ["8080:80"]`,
			want: `NetworkPolicy/web: {spec: {policyTypes: [Ingress], ingress: [
				{from: [{podSelector: {}, namespaceSelector: absent}, {podSelector: {matchLabels: {app.kubernetes.io/name: troupe-ingress}}}]},
				{from: absent, ports: [{port: 80}]}]}}`,
		},
		"internal": {
			topLevelKeys: `networks: {default: {internal: true}}`,
			want:         `NetworkPolicy/web: {spec: {policyTypes: [Ingress, Egress], egress: [{to: [{podSelector: {}}]}]}}`,
		},
		// The server replaces the empty selector with the members' namespaces.
		"external": {
			topLevelKeys: `networks: {default: {external: true, name: proxy}}`,
			want:         `NetworkPolicy/web: {spec: {ingress: [{from: [{namespaceSelector: {}}, {}]}]}}`,
		},
		"none":              {webKeys: `network_mode: none`, want: `NetworkPolicy/web: {spec: {policyTypes: [Ingress, Egress], ingress: absent, egress: absent}}`},
		"host":              {webKeys: `network_mode: host`, want: `pod: {hostNetwork: true}, Deployment/web: {spec: {strategy: {type: Recreate}}}`},
		"another service's": {webKeys: `network_mode: "service:vpn"`, otherServices: `vpn: {image: x}`, wantErrors: []string{"network_mode: each service is a pod"}},
		"macvlan":           {topLevelKeys: `networks: {default: {driver: macvlan}}`, wantErrors: []string{`network "default": driver`}},
	}.run(t)
}
