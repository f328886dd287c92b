//go:build integration

package network_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// Nodes discover each other through Consul. A Service with Consul's address as its external IP would intercept
// that traffic, so each node reserves the address, like its API (7420) and kubelet (10250) ports.
func TestAServiceCannotTakeConsulsAddress(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t).WithConsul()
	c.Start(1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	// The one pod responds with its name, so "web-" in a response shows that the Service got the request.
	e2e.DeployWeb(t, server, 1)
	host, port, _ := net.SplitHostPort(c.Consul.Address)
	const service = "{apiVersion: v1, kind: Service, metadata: {name: consul}, spec: {selector: {app: web}, ports: [{targetPort: 8080, port: %s}], externalIPs: [%s]}}"
	ip := server.TroupeIn(fmt.Sprintf(service, port, host), "apply", "-f", "-", "-o", "jsonpath={.spec.clusterIP}")
	awaitGreeting(t, worker.In, ip+":"+port, "web-") // the worker has the Service's rules
	if body, err := e2e.Get(worker, "http://"+c.Consul.Address+"/v1/status/leader"); err != nil || strings.Contains(body, "web-") {
		t.Errorf("Consul's address responds with %q, %v", body, err)
	}
	e2e.WaitOutput(t, server, `["0.0.0.0:7420","`+c.Consul.Address+`","0.0.0.0:10250"]`, "get", "node", worker.Name, "-o", `jsonpath={.metadata.annotations.troupe\.sh/reserved-endpoints}`)
}
