//go:build integration && long

package ingress_test

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

const sameNamespaceOnly = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: own}, spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}}`

// The diagnosis of "troupe why" covers an Ingress that is configured correctly but whose requests fail. The test
// app's /set sets the status code of a path. proxyOnly is a NetworkPolicy that admits the ingress proxy.
func TestWhyJudgesAnIngressByItsOutcome(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	server.LoadImages("troupe-test")
	server.TroupeIn(strings.Replace(shop(1), "      containers:", "      nodeName: "+server.Name+"\n      containers:", 1), "apply", "-f", "-")
	server.Troupe("create", "ingress", "shop", "--rule="+shopHost+"/*=shop:80")
	const site = "http://" + shopHost
	// v sends its requests to the worker's proxy, so the server must collect the results from another node. The one pod
	// of shop (fixture_test.go) logs "listens on 8080".
	v := newVisitor(t, server, worker, nil)
	waitProblem := func(text string) {
		t.Helper()
		waitFor(t, server, text, "why", "ingress", "shop")
		waitFor(t, server, text, "why")
		t.Log(server.Troupe("why", "ingress", "shop"))
	}
	// REASON_STATE_DONE is the state of an object without a problem.
	waitHealthy := func() {
		t.Helper()
		waitFor(t, server, "REASON_STATE_DONE", "why", "ingress", "shop", "-o", "json")
	}
	causeErrors := func() {
		v.wait(t, site+"/set?path=/cart&code=503", "200 OK")
		// A problem needs at least three failed requests, and a failure rate of 20%.
		for range 5 {
			v.wait(t, site+"/cart", "503")
		}
		waitProblem("responds with status 503")
	}

	t.Log("the app's errors are reported with its log, until requests succeed")
	causeErrors()
	waitFor(t, server, "listens on 8080", "why", "ingress", "shop")
	v.wait(t, site+"/set?path=/cart&code=200", "200 OK")
	v.wait(t, site+"/cart", "200 OK")
	waitHealthy()

	t.Log("or until the pod is replaced")
	causeErrors()
	server.Troupe("rollout", "restart", "deployment", "shop")
	waitHealthy()

	t.Log("a NetworkPolicy that excludes the proxies is reported without traffic")
	server.TroupeIn(sameNamespaceOnly, "apply", "-f", "-")
	waitProblem("is blocked by NetworkPolicy own")
	server.TroupeIn(proxyOnly, "apply", "-f", "-")
	waitHealthy()
	v.wait(t, site, "200 OK")
}
