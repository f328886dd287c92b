//go:build integration && long

// Package failover_test tests what clients with open connections see when a pod's node is lost.
package failover_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

func TestConnectionsLastUntilTheirPodIsGivenUpAndSilent(t *testing.T) {
	t.Parallel()
	s := startSite(t)

	t.Log("the node is silent for a while, and keeps its pods")
	s.Net.Cut(s.victim)
	s.awaitVictim("Unknown")
	s.expectNoErrors()
	s.Net.Heal()
	s.awaitVictim("True")
	s.awaitWrites(s.clients)

	t.Log("the agent stops, and its pods are given up behind a policy that drops probes")
	s.denyNewConnections()
	s.victim.End()
	s.awaitVictim("Unknown")
	s.giveUpPods()
	s.expectNoErrors()
	s.awaitWrites(s.clients)

	t.Log("the node also loses its link to the control plane")
	s.Net.Drop(s.victim, s.server)
	s.expectNoErrors()
	s.awaitWrites(s.clients)

	t.Log("the node dies while the Services have no endpoints")
	s.Net.Cut(s.victim)
	s.awaitResets()

	s.server.Troupe("delete", "networkpolicy", "deny")
	s.server.Troupe("uncordon", s.server.Name)
	s.awaitWrites(s.serviceClients)
}

func TestClientsReachTheReplacementAfterTheNodeIsDeleted(t *testing.T) {
	t.Parallel()
	s := startSite(t)

	t.Log("the replacements become ready while the clients still use the old pods")
	s.victim.End()
	s.awaitVictim("Unknown")
	s.server.Troupe("uncordon", s.server.Name)
	s.giveUpPods()
	e2e.WaitOutput(t, s.server, s.server.Name+" true", "get", "pod", "db-0", "-o", "jsonpath={.spec.nodeName} {..containerStatuses[0].ready}")
	s.expectNoErrors()

	s.server.Troupe("delete", "node", s.victim.Name)
	s.Net.Cut(s.victim)
	s.awaitResets()
	s.awaitWrites(s.serviceClients)
}

func TestTheIngressRepeatsARequestThatItSentToALostPod(t *testing.T) {
	t.Parallel()
	c := e2e.StartDetectingCluster(t, 1, 1, "silence: 8s")
	server, victim := c.Hosts[0], c.Hosts[1]
	server.LoadImages("troupe-test")
	victim.LoadImages("troupe-test")
	server.Troupe("cordon", server.Name)
	e2e.DeployWeb(t, server, 1)
	server.Troupe("uncordon", server.Name)
	server.Troupe("cordon", victim.Name)
	server.Troupe("scale", "deployment", "web", "--replicas=2")
	server.Troupe("create", "ingress", "web", "--rule=/*=web:80")
	url := e2e.URL(server.Addr, 80)
	e2e.WaitRoundRobin(t, server, url, 2)

	c.Net.Cut(victim)
	client := &http.Client{Transport: server.HTTP().Transport, Timeout: 2 * time.Minute}
	for range 2 { // one of them takes the open connection to the lost pod
		began := time.Now()
		_, err := e2e.GetWith(client, url)
		must.Succeed(t, err)
		t.Logf("the response took %v", time.Since(began))
	}
}
