package main

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	wakeRounds    = 15
	wakeBurst     = 500
	awakeAtOnce   = 12               // each app runs once before it sleeps
	deployTimeout = 40 * time.Minute // for all sleeping apps

	sleepyDeployment = `metadata: {name: %[1]s, annotations: {troupe.sh/scale-to-zero-after: 1s}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      enableServiceLinks: false # else each pod gets seven variables for each Service of the namespace
      containers: [{name: c, image: "troupe-test:1", args: [serve], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}]
`
	sleepyService = `metadata: {name: %[1]s}
spec: {selector: {app: %[1]s}, ports: [{port: 80, targetPort: 8080}]}
`
)

var sleepingApps = flag.Int("sleeping-apps", 1000, "number of Deployments in the benchmark \"sleeping apps\"")

func (b *bench) deploySleepy(c *kubernetes.Clientset, name string) {
	b.post(c, "/api/v1/namespaces/default/services", fmt.Sprintf(sleepyService, name))
	b.post(c, "/apis/apps/v1/namespaces/default/deployments", fmt.Sprintf(sleepyDeployment, name))
}

// waitAsleep returns once a Service sleeps and its pods are gone.
func (b *bench) waitAsleep(c *kubernetes.Clientset, name string) (svc *corev1.Service) {
	lab.Eventually(b, waitTimeout, name+" sleeps", func() (err error) {
		if svc, err = c.CoreV1().Services("default").Get(context.Background(), name, metav1.GetOptions{}); err != nil {
			return err
		}
		pods, err := c.CoreV1().Pods("default").List(context.Background(), metav1.ListOptions{LabelSelector: "app=" + name})
		if state := svc.Annotations["troupe.sh/sleep-state"]; err == nil && (!strings.HasPrefix(state, "Sleeping") || len(pods.Items) > 0) {
			err = fmt.Errorf("its state is %q, and there are %d pods", state, len(pods.Items))
		}
		return err
	})
	return svc
}

// wake measures the first request to a sleeping Deployment, beside the start of the same pod.
func wake(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	p, client, web := newPodBench(b, h), h.Client(), h.HTTP()
	b.deploySleepy(client, "app")
	url := "http://" + b.waitAsleep(client, "app").Spec.ClusterIP + "/"
	get := func() error {
		response, err := web.Get(url)
		if err != nil {
			return err
		}
		if response.Body.Close(); response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", url, response.Status)
		}
		return nil
	}
	var woken, plain []time.Duration
	for range wakeRounds {
		plain = append(plain, p.startServing())
		p.clear()
		pause()
		from := time.Now()
		must.Succeed(b, get())
		woken = append(woken, time.Since(from))
		b.waitAsleep(client, "app")
	}
	extra := percentile(woken, 50) - percentile(plain, 50)
	b.add(figure{
		what: "first response of a sleeping Deployment", ours: formatMedian(woken), baseline: "pod created → Ready " + formatMedian(plain),
		limit: "≤ that + 50ms", missed: extra > 50*time.Millisecond,
	})

	var failed atomic.Int32
	var clients sync.WaitGroup
	for range wakeBurst {
		clients.Go(func() {
			if get() != nil {
				failed.Add(1)
			}
		})
	}
	clients.Wait()
	b.waitAsleep(client, "app")
	events, err := client.CoreV1().Events("default").List(context.Background(), metav1.ListOptions{FieldSelector: "reason=Waking"})
	must.Succeed(b, err)
	starts := int32(-wakeRounds)
	for _, e := range events.Items {
		starts += e.Count
	}
	b.add(figure{
		what: fmt.Sprintf("%d simultaneous first connections", wakeBurst), ours: fmt.Sprintf("%d failed, %d start", failed.Load(), starts),
		limit: "0 failed, 1 start", missed: failed.Load() > 0 || starts != 1,
	})
}

// startServing returns how long a pod takes from its creation until it listens and is Ready.
func (p *podBench) startServing() time.Duration {
	until, stop := p.startWatch()
	defer stop()
	pause()
	from := time.Now()
	_, err := p.api.Create(context.Background(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "plain"}, Spec: serving()}, metav1.CreateOptions{})
	must.Succeed(p.b, err)
	return until("plain is Ready", func(o *corev1.Pod, _ bool) bool { return o.Name == "plain" && ready(o) }).Sub(from)
}

// deploySleepers creates apps, of which at most awakeAtOnce run at a time, and returns once all of them sleep.
func (b *bench) deploySleepers(c *kubernetes.Clientset, apps int) {
	deadline := time.Now().Add(deployTimeout)
	for i := range apps + awakeAtOnce {
		if time.Now().After(deadline) {
			b.Fatalf("only %d of %d apps sleep after %s", i-awakeAtOnce, apps, deployTimeout)
		}
		if i >= awakeAtOnce {
			b.waitAsleep(c, fmt.Sprint("app-", i-awakeAtOnce))
		}
		if i < apps {
			b.deploySleepy(c, fmt.Sprint("app-", i))
		}
	}
}

// idleCost is what an agent uses without work.
type idleCost struct {
	anonymous, heap int64   // bytes
	percent         float64 // of one core
}

// measureIdle reads the agent's memory as soon as its work is done, and then measures its CPU usage.
func (b *bench) measureIdle(h *lab.Host, name string) (c idleCost) {
	b.settle(h)
	c.anonymous = residentOf(b, h.PID(), "RssAnon")
	pids := []int{h.PID()}
	before := cpu(b, pids)
	time.Sleep(idleSpan)
	c.percent = float64(cpu(b, pids)-before) / float64(idleSpan) * 100
	c.heap = b.heap(h) // last, because it forces collections
	b.profile(h, name, "heap")()
	return c
}

func (b *bench) addIdleCost(what string, c, empty idleCost) {
	added := c.anonymous - empty.anonymous
	b.add(figure{
		what: what + ": added anonymous memory", ours: fmt.Sprintf("%d MiB", added>>20), baseline: fmt.Sprintf("added live heap %d MiB", (c.heap-empty.heap)>>20),
	})
	b.add(figure{
		what: what + ": of a core", ours: fmt.Sprintf("%.2f %%", c.percent), baseline: fmt.Sprintf("no app %.2f %%", empty.percent),
	})
}

// sleepers measures what sleeping apps add to an idle agent. The first figures include the changes
// that the journal keeps for watches. Restoring a snapshot drops those changes, so the second
// figures are the cost of the apps' objects, actors and rules.
func sleepers(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b)})
	h.LoadImages("troupe-test")
	restart := func() {
		h.End()
		h.Up()
	}
	restart() // or the baseline would include the memory that loading the image used
	client, what := h.Client(), fmt.Sprintf("%d sleeping apps", *sleepingApps)
	empty := b.measureIdle(h, "no-sleepers")
	b.deploySleepers(client, *sleepingApps)
	b.addIdleCost(what, b.measureIdle(h, "sleepers"), empty)

	snapshot := filepath.Join(h.Dir, "sleepers.snapshot")
	h.Troupe("snapshot", "save", snapshot)
	h.Troupe("snapshot", "restore", snapshot)
	restart()
	b.addIdleCost(what+" after a restore and a restart", b.measureIdle(h, "sleepers-restored"), empty)
	if woken := h.Troupe("get", "events", "--field-selector=reason=Waking", "-o", "name"); woken != "" {
		b.Errorf("apps woke without a connection: %.500s", woken)
	}
}
