//go:build integration && long

package failover_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/pooled"
)

const ptpNetwork = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": %q, "routes": [{"dst": "0.0.0.0/0"}]}}]}`

func TestClientsReconnectAfterARebootChangesThePodsAddress(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.StartWithCNI(1, 1)
	server, victim := c.Hosts[0], c.Hosts[1]
	subnets := map[*lab.Host]string{}
	for _, h := range c.Hosts {
		subnets[h] = server.Troupe("get", "node", h.Name, "-o", "jsonpath={.spec.podCIDR}")
		h.Exec("sh", "-ec", `mkdir -p /etc/cni/net.d; echo "$0" >/etc/cni/net.d/10-pods.conflist`, fmt.Sprintf(ptpNetwork, subnets[h]))
	}
	addRoute := func(from, to *lab.Host) { from.Exec("ip", "route", "replace", subnets[to], "via", to.Addr.String()) }
	addRoute(server, victim)
	addRoute(victim, server)
	t.Cleanup(func() {
		server.Exec("ip", "route", "flush", subnets[victim])
		victim.Exec("ip", "route", "flush", subnets[server])
	})
	victim.LoadImages("postgres")
	server.Troupe("cordon", server.Name)
	server.TroupeIn(statefulSet, "apply", "-f", "-")
	clusterIP := server.Troupe("create", "service", "clusterip", "db", "--tcp=5432", "-o", "jsonpath={.spec.clusterIP}")
	e2e.WaitReady(t, server, "db", 1)
	s := &site{t: t, clients: map[string]*pooled.Client{"host": pooled.Start(t, server.In, net.JoinHostPort(clusterIP, "5432"))}}
	s.awaitWrites(s.clients)
	oldAddress := e2e.Pod(t, server, "db-0").Status.PodIP

	s.started = time.Now()
	c.Net.Cut(victim) // the killed processes must not close their connections
	victim.Reboot()
	addRoute(victim, server)
	victim.Up()
	s.awaitResets()
	s.awaitWrites(s.clients)
	if e2e.Pod(t, server, "db-0").Status.PodIP == oldAddress {
		t.Errorf("the pod still has the address %s, want another one", oldAddress)
	}
}
