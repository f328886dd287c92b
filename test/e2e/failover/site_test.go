//go:build integration && long

package failover_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/pooled"
)

const statefulSet = `---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {containers: [` + pooled.Container + `], volumes: [{name: data, emptyDir: {}}]}}}}
`

const database = statefulSet + `---
{apiVersion: v1, kind: Service, metadata: {name: db},
  spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {app: db}, ports: [{port: 5432, nodePort: 30432}]}}
`

const project = `name: shop
services:
  app: {image: "busybox:1.28", init: true, pull_policy: never, restart: always, command: [sleep, "3600"]}
  orders: {image: "postgres:15", pull_policy: never, restart: always, environment: {POSTGRES_PASSWORD: example}}
`

// site has a StatefulSet's and a Compose service's PostgreSQL on the node victim. All clients connect through the
// node worker. Only victim is schedulable.
type site struct {
	*lab.Cluster
	t                      *testing.T
	server, worker, victim *lab.Host
	serviceClients         map[string]*pooled.Client
	clients                map[string]*pooled.Client // also those that connect to the pod's address, as the ingress does
	started                time.Time
}

func startSite(t *testing.T) *site {
	c := e2e.NewDualStackCluster(t)
	c.Settings = "failure: {unreachable: 1h}" // the test decides when pods are given up
	c.Start(1, 2)
	s := &site{Cluster: c, t: t, server: c.Hosts[0], worker: c.Hosts[1], victim: c.Hosts[2]}
	s.server.LoadImages("postgres")
	s.victim.LoadImages("postgres")
	s.worker.LoadImages("busybox")
	must.Succeed(t, os.WriteFile(filepath.Join(s.server.Dir, "compose.yaml"), []byte(project), 0o600))
	s.server.Troupe("cordon", s.server.Name, s.victim.Name)
	s.compose("up", "--wait", "app")
	s.server.Troupe("cordon", s.worker.Name)
	s.server.Troupe("uncordon", s.victim.Name)
	s.server.TroupeIn(database, "apply", "-f", "-")
	s.compose("up", "--wait")
	e2e.WaitReady(t, s.server, "db", 1)
	s.startClients()
	s.awaitWrites(s.clients)
	s.started = time.Now()
	return s
}

func (s *site) compose(args ...string) string {
	return s.server.Troupe(append([]string{"compose", "-f", filepath.Join(s.server.Dir, "compose.yaml")}, args...)...)
}

func (s *site) startClients() {
	t := s.t
	uid := s.server.Troupe("get", "pods", "-n", "shop", "--field-selector=spec.nodeName="+s.worker.Name, "-o", "jsonpath={.items[0].metadata.uid}")
	inPod := s.worker.InPod(types.UID(uid))
	outside := e2e.OutsideClient(t, s.worker)
	s.serviceClients = map[string]*pooled.Client{}
	add := func(what string, in func(func() error) error, host, port string) {
		s.serviceClients[what+" "+host] = pooled.Start(t, in, net.JoinHostPort(host, port))
	}
	service, err := s.server.Client().CoreV1().Services("default").Get(t.Context(), "db", metav1.GetOptions{})
	must.Succeed(t, err)
	for _, ip := range service.Spec.ClusterIPs {
		add("pod to cluster IP", inPod, ip, "5432")
		add("host to cluster IP", s.worker.In, ip, "5432")
	}
	for _, addr := range []netip.Addr{s.worker.Addr, s.worker.Addr6} {
		add("node port", outside.In, addr.String(), "30432")
		add("load balancer", outside.In, addr.String(), "5432")
	}
	add("node port", s.worker.In, "127.0.0.1", "30432")
	ping := s.compose("exec", "-T", "app", "ping", "-4", "-c1", "orders")
	add("Compose name", inPod, regexp.MustCompile(`\d+(\.\d+){3}`).FindString(ping), "5432")
	s.clients = maps.Clone(s.serviceClients)
	for _, ip := range e2e.Pod(t, s.server, "db-0").Status.PodIPs {
		s.clients["host to pod "+ip.IP] = pooled.Start(t, s.worker.In, net.JoinHostPort(ip.IP, "5432"))
	}
}

func (s *site) awaitVictim(ready string) {
	s.t.Helper()
	e2e.WaitOutput(s.t, s.server, ready, "get", "node", s.victim.Name, "-o", `jsonpath={.status.conditions[?(@.type=="Ready")].status}`)
}

func (s *site) giveUpPods() {
	s.t.Helper()
	s.server.Troupe("taint", "nodes", s.victim.Name, "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	lab.Eventually(s.t, e2e.Timeout, "the node's pods are deleted", func() error {
		if left := s.server.Troupe("get", "pods", "-A", "--field-selector=spec.nodeName="+s.victim.Name, "-o", "name"); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

func (s *site) denyNewConnections() {
	s.server.TroupeIn("---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}", "apply", "-f", "-")
	address := net.JoinHostPort(e2e.Pod(s.t, s.server, "db-0").Status.PodIP, "5432")
	lab.Eventually(s.t, e2e.Timeout, "the policy applies", func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		if conn, err := s.worker.Dial(ctx, "tcp", address); err == nil {
			return errors.Join(errors.New("the pod accepts connections"), conn.Close())
		}
		return nil
	})
}

func checkEach(clients map[string]*pooled.Client, check func(*pooled.Client) error) func() error {
	return func() (all error) {
		for name, client := range clients {
			if err := check(client); err != nil {
				all = errors.Join(all, fmt.Errorf("%s: %w", name, err))
			}
		}
		return all
	}
}

func (s *site) awaitWrites(clients map[string]*pooled.Client) {
	s.t.Helper()
	since := time.Now()
	lab.Eventually(s.t, e2e.Timeout, "the clients write", checkEach(clients, func(c *pooled.Client) error {
		_, err := c.FirstWrite(since)
		return err
	}))
}

// expectNoErrors watches the clients for longer than the agent takes to repeat its probe.
func (s *site) expectNoErrors() {
	s.t.Helper()
	lab.Never(s.t, 9*time.Second, "a write fails", checkEach(s.clients, func(c *pooled.Client) error { return c.FirstError(s.started) }))
}

func (s *site) awaitResets() {
	s.t.Helper()
	began := time.Now()
	lab.Eventually(s.t, e2e.Timeout, "the connections end", checkEach(s.clients, func(c *pooled.Client) error {
		if !c.WasReset() {
			return fmt.Errorf("the first error is %v, want a reset", c.FirstError(s.started))
		}
		return nil
	}))
	s.t.Logf("all %d clients had a reset after %v", len(s.clients), time.Since(began))
}
