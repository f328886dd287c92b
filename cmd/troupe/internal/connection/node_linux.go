package connection

import (
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// thisNode describes the node whose agent listens on socket.
func thisNode(socket string) localNode {
	host, _ := os.Hostname() // without a name, no certificate matches
	n := localNode{name: strings.ToLower(host), port: strconv.Itoa(config.Default().Port)}
	if dirs, known, _ := agentdirs.At(socket); known {
		if settings, found, _ := dirs.Read(); found {
			n.name = settings.Node
		}
	}
	addresses, _ := net.InterfaceAddrs()
	for _, address := range addresses {
		ip, _, _ := strings.Cut(address.String(), "/")
		n.ips = append(n.ips, ip)
	}
	return n
}
