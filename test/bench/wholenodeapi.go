package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/internal/must"
)

const (
	configMaps     = 10_000
	configMapBytes = 1024
	// listsPerRound is high enough for each round to include garbage collections.
	listsPerRound = 10
	listRounds    = 15
)

// podClient calls a node's API with the ServiceAccount token of one of its pods.
type podClient struct {
	node   *node
	client *kubernetes.Clientset
	pids   []int
}

// compareAPI adds the nodes' CPU time for writing and listing ConfigMaps, and their memory with those.
func (s nodeSet) compareAPI(pods int) {
	clients := map[*node]podClient{}
	s.each(func(n *node) { clients[n] = n.newPodClient(n.programs(pods)) })
	time.Sleep(settleTime)
	objects := fmt.Sprint(s.scaled(configMaps), " ConfigMaps")
	before := s.ours.allocations()
	s.compare("  CPU to create "+objects+" with a ServiceAccount token", 1, 0.43, func(n *node) time.Duration { return clients[n].create() })
	s.addAllocationsPerWrite((s.ours.allocations() - before) / float64(s.scaled(configMaps)))
	// This precedes the lists, whose garbage would count against the nodes that decode the objects.
	s.compareIdle(idlePeriod{what: fmt.Sprint(pods, " pods and ", objects), profile: "objects", pods: pods, memoryOnly: true, memoryLimit: 0.16})
	s.compare("  CPU to list them as JSON", listRounds, 0.2, func(n *node) time.Duration { return clients[n].list("json", runtime.ContentTypeJSON) })
	s.compare("  CPU to list them as protobuf", listRounds, 0.3, func(n *node) time.Duration { return clients[n].list("protobuf", runtime.ContentTypeProtobuf) })
	s.report("  anonymous memory right after the lists", "%.0f MiB", 0, func(n *node) float64 {
		return float64(footprintOf(s.bench, clients[n].pids).anonymous) / (1 << 20)
	})
}

func (n *node) newPodClient(programs []program) podClient {
	ctx := context.Background()
	n.b.post(n.client, "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", `metadata: {name: app}
roleRef: {kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: default}]`)
	pods, err := n.api.List(ctx, metav1.ListOptions{})
	must.Succeed(n.b, err)
	token, err := n.client.CoreV1().ServiceAccounts("default").CreateToken(ctx, "default", &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pods.Items[0].Name}},
	}, metav1.CreateOptions{})
	must.Succeed(n.b, err)
	config := rest.AnonymousClientConfig(n.config)
	config.BearerToken = token.Status.Token
	config.ContentType = runtime.ContentTypeProtobuf
	config.DisableCompression = true
	client, err := kubernetes.NewForConfig(config)
	must.Succeed(n.b, err)
	return podClient{n, client, pidsOf(programs)}
}

// cost returns the node's CPU time for work.
func (c podClient) cost(work func(context.Context) error) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), 5*waitTimeout)
	defer cancel()
	used := cpuMeter(c.node.b, c.pids)
	must.Succeed(c.node.b, work(ctx))
	time.Sleep(afterwork)
	return used()
}

// create returns the cost of creating all ConfigMaps.
func (c podClient) create() time.Duration {
	defer c.node.profile("writes", "profile?seconds=10")()
	data := map[string]string{"key": strings.Repeat("x", configMapBytes)}
	return c.cost(func(ctx context.Context) error {
		return each(c.node.b.scaled(configMaps), func(i int) error {
			m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("m", i)}, Data: data}
			_, err := c.client.CoreV1().ConfigMaps("default").Create(ctx, m, metav1.CreateOptions{})
			return err
		})
	})
}

// list returns the cost of one list of all ConfigMaps. With resourceVersion=0, kube-apiserver serves it from its
// cache, as it would any list with a newer etcd.
func (c podClient) list(format, mediaType string) time.Duration {
	defer c.node.profile("lists-"+format, "profile?seconds=3")()
	return c.cost(func(ctx context.Context) error {
		for range listsPerRound {
			body, err := c.client.CoreV1().RESTClient().Get().Namespace("default").Resource("configmaps").
				Param("resourceVersion", "0").SetHeader("Accept", mediaType).DoRaw(ctx)
			if err != nil {
				return err
			}
			if len(body) < c.node.b.scaled(configMaps)*configMapBytes {
				return fmt.Errorf("the list of %s is incomplete: it has %d bytes", c.node.name, len(body))
			}
		}
		return nil
	}) / listsPerRound
}
