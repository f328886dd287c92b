//go:build integration

package sleep_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// site is a server node, a worker node, and a client outside the cluster.
type site struct{ server, worker, client *lab.Host }

// A workload "sleeps" after a second without connections: its pods stop, while spec.replicas stays unchanged. The
// next connection is held until a pod serves it, so the requests here do not retry. app is in fixture_test.go.
func TestScaleToZero(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Start(1, 1) // one server and one worker
	client := c.Host("client")
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test", "busybox")
	}
	for name, test := range map[string]func(*testing.T, site){
		"every kind of address wakes a Deployment":        addressesWake,
		"the ingress wakes a Deployment":                  ingressWakes,
		"an open connection keeps a Deployment awake":     openConnection,
		"an app wakes a StatefulSet, which keeps its PVC": appWakesDatabase,
		"policies and source ranges apply":                restrictionsApply,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, site{c.Hosts[0].For(t), c.Hosts[1].For(t), client.For(t)})
		})
	}
}

func addressesWake(t *testing.T, s site) {
	web := app{kind: "Deployment", name: "web", replicas: 2, service: ", type: LoadBalancer", port: 8081}
	svc := web.deploy(t, s.server)
	web.waitAsleep(t, s.server)
	// The columns are NAME, READY, UP-TO-DATE and AVAILABLE.
	expectOutput(t, s.server, "web Sleeping 0 0", "get", "deployment", "web")
	expectOutput(t, s.server, "replicas 2, generation 1", "get", "deployment", "web", "-o", "jsonpath=replicas {.spec.replicas}, generation {.metadata.generation}")
	expectOutput(t, s.server, "is sleeping: it had no connection for 1s, and the next one to Service web starts 2 pods", "why", "deployment", "web")
	expectOutput(t, s.server, "is sleeping: the next connection is held", "why", "service", "web")
	expectOutput(t, s.server, "successfully rolled out", "rollout", "status", "deployment", "web", "--timeout=1m")
	if _, stderr, code := s.server.TryTroupe("", "annotate", "--overwrite", "deployment", "web", "troupe.sh/scale-to-zero-after=5"); code == 0 || !strings.Contains(stderr, "must be a duration") {
		t.Errorf("an idle period without a unit: exit code %d: %s", code, stderr)
	}

	var burst errgroup.Group
	for i := range 200 {
		burst.Go(func() error {
			_, err := request([]*lab.Host{s.server, s.worker}[i%2], clusterURL(svc))
			return err
		})
	}
	if err := burst.Wait(); err != nil {
		t.Fatalf("one of 200 simultaneous connections failed: %v", err)
	}
	web.waitAsleep(t, s.server)
	expectOutput(t, s.server, "woke 1 times", "get", "events", "--field-selector", "reason=Waking,involvedObject.name=web", "-o", "jsonpath=woke {.items[*].count} times")

	mustRequest(t, s.client, fmt.Sprintf("http://%s:%d/", s.worker.Addr, svc.Spec.Ports[0].NodePort))
	web.waitAsleep(t, s.server)
	mustRequest(t, s.client, fmt.Sprintf("http://%s:%d/", s.server.Addr, web.port))
}

func ingressWakes(t *testing.T, s site) {
	shop := app{kind: "Deployment", name: "shop", replicas: 1, port: 80}
	shop.deploy(t, s.server)
	s.server.Troupe("create", "ingress", "shop", "--default-backend=shop:80")
	e2e.WaitOutput(t, s.server, s.worker.Addr.String(), "get", "ingress", "shop", "-o", "jsonpath={.status}")
	url := fmt.Sprintf("http://%s/", s.worker.Addr)
	shop.waitAsleep(t, s.server)
	mustRequest(t, s.client, url)

	shop.waitAsleep(t, s.server)
	// -text sets the first line of the server's responses.
	s.server.Troupe("patch", "deployment", "shop", "--type=json", "-p", `[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "-text=new"}]`)
	s.server.Troupe("rollout", "status", "deployment", "shop", "--timeout=3m")
	shop.waitAsleep(t, s.server)
	if body := mustRequest(t, s.client, url); !strings.HasPrefix(body, "new\n") {
		t.Errorf("the template that was rolled out during the sleep does not respond:\n%s", body)
	}
}

func openConnection(t *testing.T, s site) {
	// With -grace, the server keeps responding for 2 s after SIGTERM. Each response has the pod's name.
	chat := app{kind: "Deployment", name: "chat", replicas: 1, args: ", -grace, 2s", port: 80}
	svc := chat.deploy(t, s.server)
	chat.waitAsleep(t, s.server)
	conn, err := s.worker.Dial(t.Context(), "tcp", svc.Spec.ClusterIP+":80")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	lab.Never(t, 4*time.Second, "the Deployment stays awake", func() error {
		if asleep, err := chat.sleeps(t, s.server); err != nil || asleep {
			return fmt.Errorf("sleeps: %t, error: %v", asleep, err)
		}
		return nil
	})
	pods, err := chat.pods(t, s.server)
	if err != nil || len(pods) != 1 {
		t.Fatalf("got %d pods, want 1; error %v", len(pods), err)
	}
	conn.Close()

	e2e.WaitOutput(t, s.server, "Sleeping", "get", "deployment", "chat")
	lab.Eventually(t, e2e.Timeout, "the pod is stopping", func() error {
		now, err := chat.pods(t, s.server)
		if len(now) > 0 && now[0].DeletionTimestamp == nil {
			return errors.New("it is running")
		}
		return err
	})
	if body := mustRequest(t, s.worker, clusterURL(svc)); strings.Contains(body, pods[0].Name) {
		t.Errorf("a new connection reached the stopping pod:\n%s", body)
	}
}

// appWakesDatabase wakes front, whose init container wakes db. Sleeping is not a scale-down, so whenScaled: Delete must
// not apply.
func appWakesDatabase(t *testing.T, s site) {
	db := app{kind: "StatefulSet", name: "db", replicas: 1, port: 80, spec: `, persistentVolumeClaimRetentionPolicy: {whenScaled: Delete},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}]`}
	db.deploy(t, s.server)
	s.server.Troupe("rollout", "status", "statefulset", "db", "--timeout=3m")
	claim := []string{"get", "pvc", "data-db-0", "-o", "jsonpath={.metadata.uid} {.status.phase} deleted:{.metadata.deletionTimestamp}."}
	before := s.server.Troupe(claim...)
	front := app{kind: "Deployment", name: "front", replicas: 1, port: 80, pod: `, initContainers: [{name: query, image: busybox, imagePullPolicy: Never, command: [wget, -O-, "http://db/"]}]`}
	svc := front.deploy(t, s.server)
	front.waitAsleep(t, s.server)
	db.waitAsleep(t, s.server)
	expectOutput(t, s.server, "db Sleeping", "get", "statefulset", "db")
	expectOutput(t, s.server, "is sleeping", "why", "statefulset", "db")
	s.server.Troupe("rollout", "status", "statefulset", "db", "--timeout=1m")

	mustRequest(t, s.worker, clusterURL(svc))
	if failed := s.server.Troupe("get", "events", "--field-selector", "reason=BackOff", "-o", "name"); strings.Contains(failed, "front") {
		t.Errorf("the app's connection to the database failed: %s", failed)
	}
	expectOutput(t, s.server, strings.TrimSpace(before), claim...)
}

func restrictionsApply(t *testing.T, s site) {
	s.server.TroupeIn(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: vault},
  spec: {podSelector: {matchLabels: {app: vault}}, ingress: [{from: [{podSelector: {matchLabels: {trusted: "true"}}}]}]}}`, "apply", "-f", "-")
	// Both pods share a node. From another node, a blocked connection keeps the workload awake for two minutes.
	s.server.Troupe("run", "visitor", "--image=busybox", "--image-pull-policy=Never", `--overrides={"spec":{"nodeName":"`+s.worker.Name+`"}}`, "--", "sleep", "600")
	vault := app{kind: "Deployment", name: "vault", replicas: 1, pod: ", nodeName: " + s.worker.Name, service: ", type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]", port: 8082}
	vault.deploy(t, s.server)
	s.server.Troupe("wait", "--for=condition=Ready", "pod/visitor", "--timeout=3m")
	vault.waitAsleep(t, s.server)

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	_, err := s.client.Dial(ctx, "tcp", fmt.Sprintf("%s:%d", s.server.Addr, vault.port))
	if timeout := net.Error(nil); !errors.As(err, &timeout) || !timeout.Timeout() {
		t.Errorf("a connection from outside the source ranges: want %v, got %v", os.ErrDeadlineExceeded, err)
	}
	wakes := []string{"get", "events", "--field-selector", "reason=Waking,involvedObject.name=vault", "-o", "name"}
	if out := s.server.Troupe(wakes...); strings.TrimSpace(out) != "" {
		t.Errorf("a connection from outside the source ranges woke the Deployment: %s", out)
	}

	if out, stderr, code := s.server.TryTroupe("", "exec", "visitor", "--", "timeout", "4", "wget", "-qO-", "http://vault:8082/"); code == 0 {
		t.Errorf("a held connection bypassed the NetworkPolicy: %s%s", out, stderr)
	}
	// Unlike a client outside the source ranges, a client that a NetworkPolicy blocks still wakes the workload.
	e2e.WaitOutput(t, s.server, "vault", wakes...)
	s.server.Troupe("label", "pod", "visitor", "trusted=true")
	vault.waitAsleep(t, s.server)
	expectOutput(t, s.server, "host: vault-", "exec", "visitor", "--", "wget", "-qO-", "http://vault:8082/")
}
