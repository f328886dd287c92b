package main

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	costRounds   = 3
	costWrites   = 1000 // per round
	burstEvents  = 100  // per round and watcher
	singleEvents = 5    // likewise

	// afterwork is for what a server does after its response, such as updating caches.
	afterwork = 300 * time.Millisecond
)

// operations are those whose CPU time apiCost measures, in order. Each run returns the cost
// of one operation.
var operations = []struct {
	what, profile string
	run           func(s *apiServer, round int) time.Duration
}{
	{"create a ConfigMap", "create-configmap", (*apiServer).createConfigMaps},
	{"create a pod", "create-pod", (*apiServer).createPods},
	{"patch a pod's status", "patch-status", (*apiServer).patchStatuses},
	{"deliver an event to one of 1,000 watchers, in a burst", "watch-burst", (*apiServer).deliverBurst},
	{"deliver an event to one of 1,000 watchers, one at a time", "watch-single", (*apiServer).deliverSingly},
}

// apiServer is Troupe's agent, or kube-apiserver with etcd.
type apiServer struct {
	b       *bench
	client  *kubernetes.Clientset
	pids    []int
	podCost time.Duration // of a create without watchers, in the last round
}

// apiCost measures the servers' CPU time per API operation. Unlike a rate, it does not depend
// on a client that shares the cores. Both sides are called with TLS, HTTP/2 and protobuf.
func apiCost(b *bench) {
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Switch: lab.NewSwitch(b)})
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(h.Troupe("kubeconfig")))
	must.Succeed(b, err)
	config.Dial, config.QPS = h.Dial, -1
	ours := measureCosts(b, config, []int{h.PID()}, func(name string) func() { return b.profile(h, name, "profile?seconds=5") })
	h.Kill()
	k, pids := startAPIServer(b)
	lab.Eventually(b, waitTimeout, "the default namespace exists", func() error {
		_, err := k.client.CoreV1().Namespaces().Get(context.Background(), "default", metav1.GetOptions{})
		return err
	})
	b.post(k.client, "/api/v1/namespaces/default/serviceaccounts", "metadata: {name: default}")
	theirs := measureCosts(b, k.config, pids, func(string) func() { return func() {} })
	for i, o := range operations {
		b.ratio("server CPU to "+o.what, ours[i], "Kubernetes", theirs[i], 0)
	}
}

// measureCosts returns the cost in each round, for each of the operations.
func measureCosts(b *bench, config *rest.Config, pids []int, profile func(name string) (wait func())) [][]time.Duration {
	config.ContentType = runtime.ContentTypeProtobuf
	client, err := kubernetes.NewForConfig(config)
	must.Succeed(b, err)
	s := &apiServer{b: b, client: client, pids: pids}
	time.Sleep(5 * time.Second) // for the work that follows a start
	costs := make([][]time.Duration, len(operations))
	for i, o := range operations {
		profiled := profile(o.profile)
		for round := range costRounds {
			costs[i] = append(costs[i], o.run(s, round))
		}
		profiled()
	}
	return costs
}

// write returns the cost of one of costWrites concurrent writes, whose objects have new names in each round.
func (s *apiServer) write(round int, do func(ctx context.Context, name string) error) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	used := cpuMeter(s.b, s.pids)
	must.Succeed(s.b, each(costWrites, func(n int) error { return do(ctx, fmt.Sprintf("o%d-%d", round, n)) }))
	time.Sleep(afterwork)
	return used() / costWrites
}

func (s *apiServer) createConfigMaps(round int) time.Duration {
	return s.write(round, func(ctx context.Context, name string) error {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: map[string]string{"key": "value"}}
		_, err := s.client.CoreV1().ConfigMaps("default").Create(ctx, m, metav1.CreateOptions{})
		return err
	})
}

func (s *apiServer) createPods(round int) time.Duration {
	s.podCost = s.write(round, func(ctx context.Context, name string) error { return createUnscheduledPod(ctx, s.client, name) })
	return s.podCost
}

// patchStatuses changes the pods of createPods with a strategic merge patch, as a kubelet does.
func (s *apiServer) patchStatuses(round int) time.Duration {
	patch := []byte(`{"status":{"conditions":[{"type":"example.com/checked","status":"True"}]}}`)
	return s.write(round, func(ctx context.Context, name string) error {
		return s.client.CoreV1().RESTClient().Patch(types.StrategicMergePatchType).
			Namespace("default").Resource("pods").Name(name).SubResource("status").Body(patch).Do(ctx).Error()
	})
}

// deliverBurst lets the server send several events to a watcher together.
func (s *apiServer) deliverBurst(int) time.Duration { return s.deliver(1, burstEvents) }

// deliverSingly creates a pod only after every watcher has received the previous one.
func (s *apiServer) deliverSingly(int) time.Duration { return s.deliver(singleEvents, 1) }

// deliver returns the cost of one event for one watcher, without the cost of the write itself.
func (s *apiServer) deliver(bursts, size int) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	watches := watchPods(ctx, s.b, s.client)
	time.Sleep(afterwork)
	used := cpuMeter(s.b, s.pids)
	for range bursts {
		watches.deliver(ctx, s.b, s.client, size)
	}
	events := time.Duration(bursts * size)
	return (used() - events*s.podCost) / events / watchers
}
