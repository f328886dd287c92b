package hostsoftware

import "fmt"

// installDocker follows Docker 28.0's libnetwork/drivers/bridge (setup_ip_tables_linux.go and port_mapping_linux.go)
// for "docker run -p 53:53 -p 53:53/udp". It merges the chains below DOCKER-FORWARD, and omits the rules that only
// isolate containers.
func installDocker(f family) {
	subnet, container := f.pick("172.17.0.0/16", "fd17::/64"), f.pick("172.17.0.2", "fd17::2")
	f.addSink("docker0", f.pick("172.17.0.1/16", "fd17::1/64"))
	nat := []string{
		"PREROUTING -m addrtype --dst-type LOCAL -j DOCKER",
		"OUTPUT ! -d " + f.pick("127.0.0.0/8", "::1") + " -m addrtype --dst-type LOCAL -j DOCKER",
		"POSTROUTING -s " + subnet + " ! -o docker0 -j MASQUERADE",
		"DOCKER -i docker0 -j RETURN",
	}
	filter := []string{
		"DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
		"DOCKER-FORWARD -o docker0 -j DOCKER",
		"DOCKER-FORWARD -i docker0 -j ACCEPT",
	}
	for _, protocol := range []string{"tcp", "udp"} {
		published := "DOCKER ! -i docker0 -p " + protocol + " --dport 53"
		nat = append(nat, published+" -j DNAT --to-destination "+f.pick(container, "["+container+"]")+":53")
		filter = append(filter, published+" -d "+container+" -o docker0 -j ACCEPT")
	}
	f.addChains("nat", []string{"DOCKER"}, nat...)
	f.addChains("filter", []string{"DOCKER", "DOCKER-FORWARD", "DOCKER-USER"}, append(filter, "DOCKER ! -i docker0 -o docker0 -j DROP")...)
	f.insert("filter", "FORWARD -j DOCKER-FORWARD", "FORWARD -j DOCKER-USER")
	f.sh("iptables -P FORWARD DROP")
}

func removeDocker(f family) {
	f.sh("iptables -P FORWARD ACCEPT")
	f.removeIPTables("docker", "nat", "filter")
	f.removeSink("docker0")
}

// installPortmap runs the plugin of Debian's package containernetworking-plugins.
func installPortmap(f family) {
	f.addSink("portmap0", f.pick("10.88.0.1/16", "fd88::1/64"))
	const config = `{"cniVersion": "1.0.0", "name": "other", "type": "portmap", "runtimeConfig": {"portMappings": [
		{"hostPort": 53, "containerPort": 53, "protocol": "tcp"}, {"hostPort": 53, "containerPort": 53, "protocol": "udp"}]},
		"prevResult": {"cniVersion": "1.0.0", "ips": [{"address": %q}]}}`
	f.sh("CNI_COMMAND=ADD CNI_CONTAINERID=resolver-$ip CNI_NETNS=/unused CNI_IFNAME=eth0 CNI_PATH=/usr/lib/cni /usr/lib/cni/portmap <<END",
		fmt.Sprintf(config, f.pick("10.88.0.2/16", "fd88::2/64")), "END")
}

func removePortmap(f family) {
	f.removeIPTables("CNI-DN", "nat")
	f.removeIPTables("CNI-HOSTPORT", "nat")
	f.removeSink("portmap0")
}
